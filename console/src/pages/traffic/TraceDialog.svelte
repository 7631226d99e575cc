<!-- @component Says why traffic takes an edge. It keeps the edge as it was when the dialog opened. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { load } from '../../lib/load.svelte';
  import { router } from '../../lib/router.svelte';
  import type { Line } from '../../lib/views';
  import Await from '../../ui/Await.svelte';
  import Command from '../../ui/Command.svelte';
  import Dialog from '../../ui/Dialog.svelte';
  import Prose from '../../ui/Prose.svelte';
  import Status from '../../ui/Status.svelte';
  import type { Edge } from './graph';
  import { inputOf, trace } from './trace';

  const { edge, title }: { edge: Edge; title: string } = $props();
  const { question, facts } = untrack(() => edge);
  const input = question && inputOf(question);
  let typed = $state(input?.value ?? '');
  const account = load(
    (signal) => question && trace(question, untrack(() => typed).trim(), signal),
  );

  function again(event: SubmitEvent) {
    event.preventDefault();
    account.reload();
  }
</script>

{#snippet list(lines: Line[])}
  <dl class="facts">
    {#each lines as { subject, text }, index (index)}<dt>{subject}</dt>
      <dd><Prose {text} /></dd>{/each}
  </dl>
{/snippet}

<Dialog {title} wide onclose={() => router.set({ trace: '' })}>
  {#if facts.length > 0}{@render list(facts)}{/if}
  {#if question}
    {#if input}
      <form class="row" onsubmit={again}>
        <label class="row spacer">
          {input.label}<input class="spacer mono" required spellcheck="false" bind:value={typed} />
        </label>
        <button>Trace again</button>
      </form>
    {/if}
    <Await loaded={account}>
      {#snippet children({ steps, command, remark })}
        {#if remark}<p class="notice">{remark}</p>{/if}
        {#each steps as { node, isDropped, lines }, index (index)}
          <section class="panel padded stack">
            <h3>
              <Status
                state={isDropped ? 'failing' : 'ok'}
                label="{isDropped ? 'Ends' : 'Passes'} on {node}"
              />
            </h3>
            {@render list(lines)}
          </section>
        {/each}
        {#if command}
          <Command {command} />
          <p class="muted">A trace uses the node's rules of this moment, and sends nothing.</p>
        {/if}
      {/snippet}
    </Await>
  {/if}
</Dialog>

<style>
  dl {
    grid-template-columns: 80px minmax(0, 1fr);
    column-gap: 12px;
  }
</style>
