<!-- @component The map from routes and VIPs to workloads and their peers, or through nodes to pods. -->
<script lang="ts">
  import { sources } from '../../lib/live';
  import { load, watch } from '../../lib/load.svelte';
  import { href, router, scope } from '../../lib/router.svelte';
  import Await from '../../ui/Await.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Filter from '../../ui/Filter.svelte';
  import Loading from '../../ui/Loading.svelte';
  import { BANDS_PER_PAGE, bandGraph, bandsOf, filtered } from './bands';
  import { declaredEntries, readObjects, readTraffic } from './declared';
  import { readFlows } from './flows';
  import GraphView from './GraphView.svelte';
  import { entriesOf, meters, takeSample, type Sample } from './measured';
  import Pager from './Pager.svelte';
  import { pageOf } from './paging';
  import {
    ENTRIES_PER_PAGE,
    chosen,
    isBackground,
    judged,
    pathGraph,
    withoutPackets,
    type Entry,
  } from './paths';
  import Silent from './Silent.svelte';
  import TraceDialog from './TraceDialog.svelte';

  /** The agents update their rates at this interval. */
  const POLL_MS = 2000;
  /** Every node sends all its Services at each poll, so a large cluster is asked less often. */
  const POLL_MS_PER_NODE = 200;
  const FLOW_MINUTES = 5;
  /** The most rows that the server sends at once. */
  const OBJECTS = { limit: 500 };

  interface Props {
    /** How much of the nodes' views the user may read. */
    views: 'all' | 'namespace' | 'none';
    byNodes: boolean;
  }
  const { views, byNodes }: Props = $props();
  const text = $derived(router.query.q ?? '');
  const node = $derived(byNodes ? (router.query.node ?? '') : '');
  const isUnfiltered = $derived(!scope.namespace && !text);
  const showsOwn = $derived(!isUnfiltered || !!router.query.own);
  const meterAt = meters();
  let nodeCount = 0;
  const pauseMs = () => Math.max(POLL_MS, nodeCount * POLL_MS_PER_NODE);

  function pathsOf(entries: Entry[]) {
    const wanted = entries.filter(({ box }) => showsOwn || !isBackground(box));
    return pageOf(chosen(wanted, text), ENTRIES_PER_PAGE, router.query.page);
  }

  const loaded = load(
    async (signal) => {
      const { namespace } = scope;
      if (views === 'none') {
        const [objects, traffic] = await Promise.all([
          readObjects(namespace, signal),
          readTraffic(namespace, signal),
        ]);
        return {
          entries: declaredEntries(objects, traffic),
          silent: [],
          nodes: [],
          isPartial: !!traffic?.silentNodes,
        };
      }
      // The page's entries are those of the last response, because a problem needs two samples.
      const detailed = (sample: Sample): Entry[] =>
        byNodes
          ? pathsOf(loaded.value ? entries : judged(entriesOf(sample, namespace, () => 0))).items
          : [];
      const { sample, silent, nodes } = await takeSample(node, detailed, signal);
      const all = entriesOf(sample, namespace, meterAt(sample.timeMs));
      nodeCount = node ? 1 : nodes.length;
      return {
        entries: views === 'all' ? all : all.map(withoutPackets),
        silent,
        nodes,
        isPartial: false,
      };
    },
    () => (views === 'none' ? 2.5 : 1) * pauseMs(),
  );
  const flows = load(
    (signal) =>
      byNodes || views === 'none' ? undefined : readFlows(FLOW_MINUTES, scope.namespace, signal),
    () => 5 * pauseMs(),
  );
  const services = watch(
    () => (byNodes ? undefined : { kinds: ['v1/services'], namespaces: scope.namespaces }),
    () => OBJECTS,
  );
  const workloads = watch(
    () => (byNodes ? undefined : sources.workloads(scope.namespaces)),
    () => OBJECTS,
  );
  const lists = $derived(byNodes ? [] : [services.list, workloads.list]);

  const nodes = $derived(loaded.value?.nodes ?? (node ? [node] : []));
  const entries: Entry[] = $derived(judged(loaded.value?.entries ?? []));
  const bands = $derived(
    bandsOf({
      entries,
      services: services.list.rows,
      workloads: workloads.list.rows,
      flows: flows.value?.all ?? [],
      namespace: scope.namespace,
    }),
  );
  const { paged, graph } = $derived.by(() => {
    if (byNodes) {
      const paged = pathsOf(entries);
      return { paged, graph: pathGraph(paged.items) };
    }
    const paged = pageOf(filtered(bands, text, showsOwn), BANDS_PER_PAGE, router.query.page);
    return { paged, graph: bandGraph(paged.items, !!text) };
  });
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
  <Filter label="Filter the map" />
  {#if byNodes && (nodes.length > 1 || node)}
    <select
      aria-label="Node"
      value={node}
      onchange={(event) => router.set({ node: event.currentTarget.value })}
    >
      <option value="">All nodes</option>
      {#each nodes as name (name)}<option>{name}</option>{/each}
    </select>
  {/if}
  {#if isUnfiltered}
    <label class="row">
      <input
        type="checkbox"
        checked={showsOwn}
        onchange={() => router.set({ own: showsOwn ? '' : '1' })}
      /> The cluster's own Services
    </label>
  {/if}
  <span class="spacer"></span>
  {#if views !== 'none'}<span class="muted">Choose an edge to trace a packet.</span>{/if}
</div>
<Await {loaded}>
  {#snippet children({ silent, isPartial })}
    <Silent nodes={silent} />
    {#if isPartial}<p class="notice warning">
        Some nodes do not answer, so the rates may be too low.
      </p>{/if}
    {#if lists.some(({ status }) => status === 'loading')}
      <Loading />
    {:else if paged.total > 0}
      <GraphView {graph} label="Map of the traffic" />
      <Pager {paged} label={byNodes ? 'Services and routes' : 'groups'} />
      {#if graph.omitted > 0}<p class="muted">
          {graph.omitted} more pods do not fit. Filter for one Service or route.
        </p>{/if}
      {#if lists.some(({ total, rows }) => total > rows.length)}<p class="muted">
          The map knows only {OBJECTS.limit} Services and workloads by name. Choose a namespace to see
          the others.
        </p>{/if}
      {#if flows.failure}<p class="muted">The flows are missing: {flows.failure.message}</p>{/if}
    {:else if text}
      <div class="panel">
        <Empty title="Nothing matches">
          <button onclick={() => router.set({ q: '' })}>Clear the filter</button>
        </Empty>
      </div>
    {:else}
      <div class="panel">
        <Empty title="No Services or routes">
          <p>
            <a href={href('/deploy')}>Deploy a workload</a> with a port, and its traffic appears here.
          </p>
        </Empty>
      </div>
    {/if}
    {#if views === 'none'}
      <p class="muted">
        This map has only the rates of one namespace's Services. Its routes' rates, its flows and
        their traces need the right to read its pods' logs.
      </p>
    {/if}
  {/snippet}
</Await>
{#if traced}{#key traced}<TraceDialog {...traced} />{/key}{/if}
