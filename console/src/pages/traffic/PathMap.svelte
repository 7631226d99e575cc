<!-- @component The map from VIPs and routes through nodes to pods. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { load } from '../../lib/load.svelte';
  import { href, router, scope } from '../../lib/router.svelte';
  import Await from '../../ui/Await.svelte';
  import Empty from '../../ui/Empty.svelte';
  import { declaredEntries, readObjects, readTraffic } from './declared';
  import GraphView from './GraphView.svelte';
  import { NODES_MAX, entriesOf, meters, takeSample } from './measured';
  import { chosen, isBackground, pathGraph } from './paths';
  import Silent from './Silent.svelte';
  import TraceDialog from './TraceDialog.svelte';

  const { hasViews }: { hasViews: boolean } = $props();
  /** The agents update their rates at this interval. */
  const POLL_MS = 2000;
  /** A namespace's rates come from all nodes, so they are asked less often. */
  const NAMESPACE_POLL_MS = 5000;
  const text = $derived(router.query.q ?? '');
  const node = $derived(router.query.node ?? '');
  const meterAt = meters();

  const loaded = load(
    async (signal) => {
      const { namespace } = scope;
      if (!hasViews) {
        const [objects, traffic] = await Promise.all([
          readObjects(namespace, signal),
          readTraffic(namespace, signal),
        ]);
        const entries = declaredEntries(objects, traffic);
        return { entries, silent: [], nodes: [], isPartial: !!traffic?.silentNodes };
      }
      const { sample, silent, nodes } = await takeSample(
        { namespace, node, text: untrack(() => text) },
        signal,
      );
      return {
        entries: entriesOf(sample, namespace, meterAt(sample.timeMs)),
        silent,
        nodes,
        isPartial: false,
      };
    },
    untrack(() => hasViews) ? POLL_MS : NAMESPACE_POLL_MS,
  );
  const nodes = $derived(loaded.value?.nodes ?? (node ? [node] : []));
  const isUnfiltered = $derived(!scope.namespace && !text);
  const showsOwn = $derived(!isUnfiltered || !!router.query.own);
  const entries = $derived(
    (loaded.value?.entries ?? []).filter((entry) => showsOwn || !isBackground(entry)),
  );
  const graph = $derived(pathGraph(chosen(entries, text)));
  const traceId = $derived(router.query.trace);

  // An edge leaves the map when its traffic ends, and its dialog must outlast that.
  let traced = $state.raw<{ edge: (typeof graph.edges)[number]; title: string }>();
  $effect(() => {
    if (traced?.edge.id === traceId) return;
    const edge = graph.edges.find((one) => one.id === traceId);
    const name = (id: string) =>
      graph.columns.flatMap((column) => column.boxes).find((box) => box.id === id)?.title;
    traced = edge && { edge, title: `From ${name(edge.from)} to ${name(edge.to)}` };
  });
</script>

<div class="row">
  <input
    type="search"
    data-filter
    placeholder="Filter"
    aria-label="Filter the map"
    aria-keyshortcuts="/"
    value={text}
    oninput={(event) => router.set({ q: event.currentTarget.value })}
  />
  {#if nodes.length > 1 || node}
    <select
      aria-label="Node"
      value={node}
      onchange={(event) => router.set({ node: event.currentTarget.value })}
    >
      <option value=""
        >{nodes.length > NODES_MAX
          ? `The first ${NODES_MAX} of ${nodes.length} nodes`
          : 'All nodes'}</option
      >
      {#each nodes as name (name)}<option>{name}</option>{/each}
    </select>
  {/if}
  {#if isUnfiltered}
    <label class="row"
      ><input
        type="checkbox"
        checked={showsOwn}
        onchange={() => router.set({ own: showsOwn ? '' : '1' })}
      /> The cluster's own Services</label
    >
  {/if}
  <span class="spacer"></span>
  {#if hasViews}<span class="muted">Choose an edge to trace a packet.</span>{/if}
</div>
<Await {loaded}>
  {#snippet children({ silent, isPartial })}
    <Silent nodes={silent} />
    {#if isPartial}<p class="notice warning">
        Some nodes do not answer, so the rates may be too low.
      </p>{/if}
    {#if graph.columns[0]?.boxes.length}
      <GraphView {graph} label="Map of the traffic" />
      {#if graph.omitted > 0}<p class="muted">
          {graph.omitted} more Services, routes and pods do not fit. Filter, or choose a namespace.
        </p>{/if}
    {:else if text}
      <div class="panel">
        <Empty title="Nothing matches"
          ><button onclick={() => router.set({ q: '' })}>Clear the filter</button></Empty
        >
      </div>
    {:else}
      <div class="panel">
        <Empty title="No Services or routes"
          ><p>
            <a href={href('/deploy')}>Deploy a workload</a> with a port, and its traffic appears here.
          </p></Empty
        >
      </div>
    {/if}
    {#if !hasViews}
      <p class="muted">
        This map shows where your pods run, and the rates of one namespace's Services. Its flows and
        their traces need the right to read its pods' logs.
      </p>
    {/if}
  {/snippet}
</Await>
{#if traced}{#key traced}<TraceDialog {...traced} />{/key}{/if}
