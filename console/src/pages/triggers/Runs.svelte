<script lang="ts">
  import { duration } from '../../lib/format';
  import Age from '../../ui/Age.svelte';
  import Empty from '../../ui/Empty.svelte';
  import ObjectLink from '../../ui/ObjectLink.svelte';
  import Status from '../../ui/Status.svelte';
  import { stateOf, subject, type Run } from './trigger';

  const { runs, namespace }: { runs: Run[]; namespace: string } = $props();
</script>

<div class="panel">
  {#if runs.length === 0}
    <Empty title="No runs yet">Each run appears here with its cause and result.</Empty>
  {:else}
    <table aria-label="Runs">
      <thead>
        <tr>
          <th class="number">Run</th><th>Result</th><th>Cause</th><th>Steps</th><th class="number">
            Duration
          </th><th class="number">Age</th>
        </tr>
      </thead>
      <tbody>
        {#each runs as run (run.number)}
          <tr>
            <td class="number">{run.number}</td>
            <td>
              <Status state={stateOf(run.result)} label={run.result ?? 'Queued'} />
              <p class="muted">{run.message}</p>
            </td>
            <td>
              {run.cause}{run.user ? ` by ${run.user}` : ''}
              <p class="mono muted">{subject(run.values)}</p>
            </td>
            <td>
              {#each run.steps ?? [] as { kind, name, state = 'Pending' }, index (index)}
                <div class="step">
                  <Status state={stateOf(state)} label={state} />
                  <ObjectLink to={{ kind, namespace, name }} />
                </div>
              {/each}
            </td>
            <td class="number">
              {#if run.durationSeconds !== undefined}{duration(
                  run.durationSeconds,
                )}{:else if run.result === 'Running'}<Age time={run.startTime} />{/if}
            </td>
            <td class="number muted"><Age time={run.queueTime} /></td>
          </tr>
        {/each}
      </tbody>
    </table>
  {/if}
</div>

<style>
  td {
    vertical-align: top;
  }
  .step {
    white-space: nowrap;
  }
  p {
    min-width: 140px;
    max-width: 60ch;
    overflow-wrap: anywhere;
  }
</style>
