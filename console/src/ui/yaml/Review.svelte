<!-- @component A button that shows the dry run's diff of some changes, and then applies them in order. -->
<script lang="ts">
  import { asFailure } from '../../lib/api';
  import { toast } from '../../lib/toast.svelte';
  import { commit, preview, type Change, type Preview } from '../../lib/yaml/change';
  import Command from '../Command.svelte';
  import Dialog from '../Dialog.svelte';
  import Diff from './Diff.svelte';

  interface Props {
    /** It may throw, to report a mistake in the text. */
    changes: () => Change[] | Promise<Change[]>;
    command: string;
    disabled: boolean;
    ondone: (changes: Change[]) => void;
  }
  const { changes, command, disabled, ondone }: Props = $props();
  let previews = $state.raw<Preview[]>();
  let failure = $state('');
  let isBusy = $state(false);
  const changed = $derived(previews?.filter(({ lines }) => lines.length > 0) ?? []);

  async function attempt(step: () => Promise<void>) {
    if (isBusy) return;
    [failure, isBusy] = ['', true];
    await step().catch((error: unknown) => (failure = asFailure(error).message));
    isBusy = false;
  }

  async function review() {
    previews = await Promise.all((await changes()).map(preview));
  }

  async function apply() {
    const all = changed;
    try {
      for (const [index, one] of all.entries()) {
        await commit(one).catch((error: unknown) => {
          throw new Error(
            `${index > 0 ? `Applied ${index} of ${all.length}. ` : ''}${asFailure(error).message}`,
          );
        });
      }
    } finally {
      previews = undefined;
    }
    toast(
      all.length === 1 ? `Applied ${all[0]?.change.target.name}` : `Applied ${all.length} objects`,
    );
    ondone(all.map(({ change }) => change));
  }
</script>

<button class="primary" {disabled} aria-busy={isBusy} onclick={() => attempt(review)}>
  Review changes
</button>
{#if failure}<pre class="notice failing" role="alert">{failure}</pre>{/if}
{#if previews}
  <Dialog title="Result of the dry run" wide onclose={() => (previews = undefined)}>
    {#each previews as { change, before, lines }, index (index)}
      <div class="panel">
        <h3>
          {change.target.kind}
          {change.target.name}
          <span class="muted">
            {change.target.namespace && `in ${change.target.namespace} `}{!before
              ? 'is new'
              : lines.length > 0
                ? 'changes'
                : 'stays as it is'}
          </span>
        </h3>
        <Diff {lines} />
      </div>
    {/each}
    <Command {command} />
    <div class="row buttons">
      <span class="spacer"></span>
      <button onclick={() => (previews = undefined)}>Keep editing</button>
      <button
        class="primary"
        disabled={isBusy || changed.length === 0}
        onclick={() => attempt(apply)}
      >
        Apply
      </button>
    </div>
  </Dialog>
{/if}

<style>
  .notice {
    flex-basis: 100%;
    order: 1;
  }
  h3 {
    padding: 6px 12px;
    background: var(--bg-subtle);
  }
  h3 span {
    font-weight: 400;
  }
</style>
