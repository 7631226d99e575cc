<script lang="ts">
  import { comparison } from '../../lib/helm/manifest';
  import { chartOf, stateOf, type Revision } from '../../lib/helm/release';
  import { commandLine } from '../../lib/resource';
  import { router } from '../../lib/router.svelte';
  import Age from '../../ui/Age.svelte';
  import Copy from '../../ui/Copy.svelte';
  import Status from '../../ui/Status.svelte';
  import Comparison from '../../ui/yaml/Comparison.svelte';

  /** The newest revision comes first. */
  let { revisions, isRevealed = $bindable() }: { revisions: Revision[]; isRevealed: boolean } =
    $props();
  const release = (wanted: string) =>
    revisions.find(({ number }) => `${number}` === wanted)?.release ?? {};
  const read = async (from: string, to: string) =>
    comparison(release(from), release(to), isRevealed);
</script>

<div class="panel">
  <table>
    <thead><tr><th>Revision</th><th>Change</th><th class="number">Age</th></tr></thead>
    <tbody>
      {#each revisions as revision, index (index)}
        {const { namespace, name, number, status, time, release, error } = $derived(revision)}
        {const rollback = $derived(
          commandLine('helm', '-n', namespace, 'rollback', name, `${number}`),
        )}
        <tr>
          <td>
            <a
              href={router.with({ from: '', to: number })}
              aria-label="Changes of revision {number}"
            >
              {number}
            </a>
          </td>
          <td class="change">
            <div class="row">
              <Status state={stateOf(revision)} label={status} />{chartOf(release)}
              <span class="spacer"></span>
              {#if index > 0 && stateOf(revision) !== 'failing'}<span>
                  <code class="muted">{rollback}</code><Copy text={rollback} label="the command" />
                </span>{/if}
            </div>
            <div class="muted">{error ?? release.info?.description}</div>
          </td>
          <td class="number muted"><Age {time} /></td>
        </tr>
      {/each}
    </tbody>
  </table>
</div>
{#if revisions.length > 1}
  <Comparison revisions={[...new Set(revisions.map(({ number }) => `${number}`))]} {read} />
  <label class="row">
    <input type="checkbox" bind:checked={isRevealed} /> Show the values, which may contain passwords
  </label>
{/if}

<style>
  .panel {
    position: relative;
  }
  td a {
    display: inline-block;
    min-width: 24px;
    line-height: 24px;
  }
  .change {
    width: 100%;
    overflow-wrap: anywhere;
  }
  .change .row {
    row-gap: 0;
  }
</style>
