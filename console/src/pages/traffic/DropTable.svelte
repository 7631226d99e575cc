<script lang="ts">
  import { count, duration } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import { scope } from '../../lib/router.svelte';
  import { askAll } from '../../lib/views';
  import Await from '../../ui/Await.svelte';
  import Command from '../../ui/Command.svelte';
  import Empty from '../../ui/Empty.svelte';
  import { dropRows } from './drops';
  import Silent from './Silent.svelte';

  const loaded = load((signal) => askAll('drops', {}, signal), 5000);
</script>

<Await {loaded}>
  {#snippet children({ replies, silent })}
    {const rows = $derived(dropRows(replies, scope.namespace))}
    <Silent nodes={silent} />
    <div class="panel">
      {#if rows.length === 0}
        <Empty title="No dropped packets">
          {scope.namespace
            ? "Only the drops of this namespace's Services count here."
            : 'Packets that a node drops appear here, with the reason.'}
        </Empty>
      {:else}
        <table aria-label="Drops">
          <thead>
            <tr>
              <th>Reason</th><th>Service</th><th>Nodes</th><th class="number">Packets</th><th
                class="number"
              >
                Last
              </th>
            </tr>
          </thead>
          <tbody>
            {#each rows as { reason, description, service, nodes, packets, ageSeconds } (`${reason} ${service}`)}
              <tr>
                <td>
                  <span class={{ 'text-failing': (ageSeconds ?? Infinity) < 60 }}>{reason}</span>
                  <p class="muted">{description}</p>
                </td>
                <td>{service}</td>
                <td>{nodes.length > 3 ? `${nodes.length} nodes` : nodes.join(', ')}</td>
                <td class="number">{count(packets)}</td>
                <td class="number muted">{ageSeconds === undefined ? '' : duration(ageSeconds)}</td>
              </tr>
            {/each}
          </tbody>
        </table>
      {/if}
    </div>
    <Command command="netctl drop" />
  {/snippet}
</Await>
