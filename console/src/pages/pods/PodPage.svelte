<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { pollFindings } from '../../lib/findings/poll.svelte';
  import { watchOne } from '../../lib/load.svelte';
  import { PODS, containersOf, previousRuns, runningIn, type Pod } from '../../lib/pods/pod';
  import { href, hrefOf } from '../../lib/router.svelte';
  import DeleteAction from '../../ui/DeleteAction.svelte';
  import Found from '../../ui/Found.svelte';
  import ObjectYaml from '../../ui/ObjectYaml.svelte';
  import Page from '../../ui/Page.svelte';
  import Status from '../../ui/Status.svelte';
  import Tabs from '../../ui/Tabs.svelte';
  import DownloadAction from './DownloadAction.svelte';
  import KeptLogs from './KeptLogs.svelte';
  import Logs from './Logs.svelte';
  import PodOverview from './PodOverview.svelte';
  import PodTrouble from './PodTrouble.svelte';
  import Shell from './Shell.svelte';

  const { namespace, name }: { namespace: string; name: string } = $props();
  const target = $derived({ resource: PODS, namespace, name });
  const watched = watchOne<Pod>(() => target);
  const row = $derived(watched.row);
  const { amended } = pollFindings(() => namespace);
  const pod = $derived(row?.object);
  const running = $derived(pod ? runningIn(pod) : []);
  const mayRead = $derived(can('get', 'v1/pods/log', namespace, name));
  const mayExec = $derived(can('create', 'v1/pods/exec', namespace, name));
</script>

<Page
  title={name}
  trail={[
    { label: 'Pods', href: href('/pods') },
    { label: namespace, href: href('/pods', { ns: namespace }) },
  ]}
>
  {#snippet status()}{#if row}{const { state, reason } = $derived(amended(row))}<Status
        {state}
        label={reason}
      />{/if}{/snippet}
  {#snippet actions()}
    <DownloadAction
      {namespace}
      pod={name}
      containers={running}
      allowed={mayExec && running.length > 0}
    />
    {#if row}<DeleteAction target={{ ...target, kind: 'Pod' }} then={href('/pods')} />{/if}
  {/snippet}
  {#if row}<PodTrouble {row} />{/if}
  <Tabs
    tabs={[
      { id: 'overview', label: 'Overview' },
      mayRead && { id: 'logs', label: 'Logs' },
      mayExec && { id: 'shell', label: 'Shell' },
      { id: 'yaml', label: 'YAML' },
    ]}
  >
    {#snippet children(tab)}
      {#if tab === 'logs'}
        <Logs
          {namespace}
          plural="pods"
          {name}
          containers={pod ? containersOf(pod).map((one) => one.name) : []}
          previous={pod && previousRuns(pod)}
        />
      {:else}
        <Found list={watched.list}>
          {#snippet children(pod)}
            {#if tab === 'shell'}
              <Shell object={pod} />
            {:else if tab === 'yaml'}
              <ObjectYaml {target} />
            {:else}
              <PodOverview {pod} {mayRead} />
            {/if}
          {/snippet}
        </Found>
        {#if mayRead && !row && watched.list.status === 'live'}<KeptLogs
            href={hrefOf(target, { tab: 'logs' })}
          />{/if}
      {/if}
    {/snippet}
  </Tabs>
</Page>
