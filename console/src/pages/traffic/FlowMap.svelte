<!-- @component Who talks to whom, from the nodes' flow history. -->
<script lang="ts">
  import { bytes, count } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import { commandLine } from '../../lib/resource';
  import { router, scope } from '../../lib/router.svelte';
  import Age from '../../ui/Age.svelte';
  import Await from '../../ui/Await.svelte';
  import Command from '../../ui/Command.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Filter from '../../ui/Filter.svelte';
  import Status from '../../ui/Status.svelte';
  import { flowEdge, flowGraph, peerName, portName, readFlows } from './flows';
  import GraphView from './GraphView.svelte';
  import { hasWords } from './paths';
  import Silent from './Silent.svelte';
  import TraceDialog from './TraceDialog.svelte';

  const HOUR = { id: '1h', label: 'Last hour', minutes: 60 };
  const SPANS = [
    { id: '5m', label: 'Last 5 minutes', minutes: 5 },
    HOUR,
    { id: '24h', label: 'Last day', minutes: 1440 },
  ];
  const POLL_MS = 10_000;
  const ROWS_MAX = 200;
  const text = $derived(router.query.q ?? '');
  const onlyDenied = $derived(router.query.denied === 'yes');
  const span = $derived(SPANS.find((one) => one.id === router.query.since) ?? HOUR);

  const loaded = load((signal) => readFlows(span.minutes, scope.namespace, signal), POLL_MS);
  const flows = $derived(
    (loaded.value?.all ?? []).filter(
      (flow) =>
        (flow.isDenied || !onlyDenied) && hasWords(`${flow.id} ${flow.policies.join(' ')}`, text),
    ),
  );
  const graph = $derived(flowGraph(flows));
  const traced = $derived(loaded.value?.all.find((flow) => flow.id === router.query.trace));
  const command = $derived(
    commandLine(
      'netctl',
      'flow',
      'history',
      '--since',
      span.id,
      ...(scope.namespace ? ['-n', scope.namespace] : []),
      ...(onlyDenied ? ['--denied'] : []),
    ),
  );
</script>

<div class="row">
  <Filter label="Filter the flows" />
  <select
    aria-label="Time"
    value={span.id}
    onchange={(event) => router.set({ since: event.currentTarget.value })}
  >
    {#each SPANS as { id, label } (id)}<option value={id}>{label}</option>{/each}
  </select>
  <label class="row">
    <input
      type="checkbox"
      checked={onlyDenied}
      onchange={() => router.set({ denied: onlyDenied ? '' : 'yes' })}
    />Only denied
  </label>
  <span class="spacer"></span>
  <span class="muted">Choose an edge to trace a packet.</span>
</div>
<Await {loaded}>
  {#snippet children({ silent, isPartial })}
    <Silent nodes={silent} />
    {#if isPartial}<p class="notice">
        A node has summarized or lost some flows. The command below tells how many.
      </p>{/if}
    {#if flows.length === 0}
      <div class="panel">
        <Empty title={onlyDenied ? 'No denied flows' : 'No flows'}>
          New traffic of pods appears within a minute. Try a longer time, or another namespace or
          filter.
        </Empty>
      </div>
    {:else}
      <GraphView {graph} label="Map of the flows" />
      {#if graph.omitted > 0}<p class="muted">
          {count(graph.omitted)} smaller pairs are not drawn.
        </p>{/if}
      <div class="panel">
        <table aria-label="Flows">
          <thead>
            <tr>
              <th>Client</th><th>Server</th><th>Port</th><th>Verdict</th><th>Policies</th><th
                class="number"
              >
                Packets
              </th><th class="number">Bytes</th><th class="number">Last</th>
            </tr>
          </thead>
          <tbody>
            {#each flows.slice(0, ROWS_MAX) as flow (flow.id)}
              <tr>
                <td>{peerName(flow.from)}</td>
                <td>{peerName(flow.to)}</td>
                <td>
                  <a href={router.with({ trace: flow.id })} title="Trace a packet">
                    {portName(flow)}
                  </a>
                </td>
                <td>
                  <Status
                    state={flow.isDenied ? 'failing' : 'ok'}
                    label={flow.isDenied ? 'denied' : flow.isAudited ? 'audited' : 'allowed'}
                  />
                </td>
                <td>{flow.policies.join(', ')}</td>
                <td class="number">{count(flow.packets)}</td>
                <td class="number">{bytes(flow.bytes)}</td>
                <td class="number muted"><Age time={flow.time} /></td>
              </tr>
            {/each}
          </tbody>
        </table>
      </div>
      {#if flows.length > ROWS_MAX}<p class="muted">
          {count(flows.length - ROWS_MAX)} smaller flows are not listed. Filter to find one.
        </p>{/if}
    {/if}
    <Command {command} />
  {/snippet}
</Await>
{#if traced}
  {#key traced.id}<TraceDialog
      edge={flowEdge(traced)}
      title="From {peerName(traced.from)} to {peerName(traced.to)}"
    />{/key}
{/if}

<style>
  td {
    white-space: nowrap;
  }
</style>
