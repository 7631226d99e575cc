<!-- @component The busiest Services. Each node answers for itself, so a large cluster is sampled. -->
<script lang="ts">
  import { bytes, compact } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import { href, hrefOf, scope } from '../../lib/router.svelte';
  import { agents, askAll } from '../../lib/views';
  import Await from '../../ui/Await.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Section from '../../ui/Section.svelte';
  import { busiest } from './busiest';

  const NODES_MAX = 12;
  const loaded = load(async (signal) => {
    const all = await agents(signal);
    const asked = all.filter(({ connected }) => connected).slice(0, NODES_MAX);
    const { replies } = await askAll('services', {}, signal, asked);
    return { replies: replies.map(({ body }) => body), total: all.length };
  }, 10_000);
</script>

<Section title="Traffic">
  {#snippet actions()}<a class="link" href={href('/traffic')}>Open the map</a>{/snippet}
  <Await {loaded}>
    {#snippet children({ replies, total })}
      {const services = $derived(busiest(replies.flat(), scope.namespace).slice(0, 5))}
      <div class="panel">
        {#if services.length === 0}
          <Empty title="No traffic">The busiest Services appear here when clients connect.</Empty>
        {:else}
          <table>
            <thead>
              <tr>
                <th>Service</th><th class="number">Connections/s</th><th class="number">
                  Received/s
                </th>
              </tr>
            </thead>
            <tbody>
              {#each services as { namespace, name, connections, received } (`${namespace}/${name}`)}
                <tr>
                  <td>
                    <a href={hrefOf({ resource: 'v1/services', namespace, name })}>{name}</a>
                    <span class="muted">{namespace}</span>
                  </td>
                  <td class="number">{compact(connections)}</td>
                  <td class="number">{bytes(received)}</td>
                </tr>
              {/each}
            </tbody>
          </table>
        {/if}
      </div>
      {#if replies.length < total}<p class="muted">
          Counted on {replies.length} of {total} nodes.
        </p>{/if}
    {/snippet}
  </Await>
</Section>
