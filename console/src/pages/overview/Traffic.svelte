<!-- @component The busiest Services. Each node answers for itself, so a large cluster is sampled. -->
<script lang="ts">
  import { bytes, compact } from '../../lib/format';
  import type { List } from '../../lib/live';
  import { load } from '../../lib/load.svelte';
  import { href, hrefOf, scope } from '../../lib/router.svelte';
  import { askAll } from '../../lib/views';
  import Await from '../../ui/Await.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Section from '../../ui/Section.svelte';
  import { busiest } from './busiest';

  const NODES_MAX = 12;
  const { nodes }: { nodes: List } = $props();
  // As text, so that a change of a node's row does not ask again.
  const asked = $derived(
    nodes.status === 'loading'
      ? undefined
      : nodes.rows
          .filter((row) => row.state !== 'failing')
          .slice(0, NODES_MAX)
          .map((row) => row.name)
          .join(' '),
  );
  const loaded = load(async (signal) => {
    if (asked === undefined) return undefined;
    const names = asked.split(' ').filter(Boolean);
    const { replies } = await askAll(
      'services',
      {},
      signal,
      names.map((node) => ({ node, connected: true })),
    );
    return replies.map((reply) => reply.body);
  }, 10_000);
</script>

<Section title="Traffic">
  {#snippet actions()}<a class="link" href={href('/traffic')}>Open the map</a>{/snippet}
  <Await {loaded}>
    {#snippet children(replies = [])}
      {@const services = busiest(replies.flat(), scope.namespace).slice(0, 5)}
      <div class="panel">
        {#if services.length === 0}
          <Empty title="No traffic">The busiest Services appear here when clients connect.</Empty>
        {:else}
          <table>
            <thead
              ><tr
                ><th>Service</th><th class="number">Connections/s</th><th class="number"
                  >Received/s</th
                ></tr
              ></thead
            >
            <tbody>
              {#each services as { namespace, name, connections, received } (`${namespace}/${name}`)}
                <tr>
                  <td
                    ><a href={hrefOf({ resource: 'v1/services', namespace, name })}>{name}</a>
                    <span class="muted">{namespace}</span></td
                  >
                  <td class="number">{compact(connections)}</td>
                  <td class="number">{bytes(received)}</td>
                </tr>
              {/each}
            </tbody>
          </table>
        {/if}
      </div>
      {#if replies.length < nodes.total}<p class="muted">
          Counted on {replies.length} of {nodes.total} nodes.
        </p>{/if}
    {/snippet}
  </Await>
</Section>
