<script lang="ts">
  import { PODS, endOf, stateOf, type Described, type PodSpec } from '../../lib/pods/pod';
  import { commandLine } from '../../lib/resource';
  import { hrefOf } from '../../lib/router.svelte';
  import Age from '../../ui/Age.svelte';
  import Status from '../../ui/Status.svelte';
  import ContainerSpec from './ContainerSpec.svelte';

  interface Props {
    namespace: string;
    pod: string;
    spec: PodSpec;
    container: Described;
    mayRead: boolean;
  }
  const { namespace, pod, spec, container, mayRead }: Props = $props();
  const current = $derived(container.status?.state);
  const last = $derived(container.status?.lastState?.terminated);
  const restarts = $derived(container.status?.restartCount);
  const message = $derived(current?.waiting?.message ?? current?.terminated?.message);
  const { requests, limits } = $derived(container.resources ?? {});

  function logs(container: string, previous = '') {
    return hrefOf({ resource: PODS, namespace, name: pod }, { tab: 'logs', container, previous });
  }

  function written(amounts: Partial<Record<string, string>>) {
    return Object.entries(amounts)
      .map((pair) => pair.join(' '))
      .join(', ');
  }
</script>

<div class="panel padded stack">
  <div class="row">
    <h3>{container.name}</h3>
    {#if container.role}<span class="tag">{container.role}</span>{/if}
    <Status {...stateOf(container)} />
    <span class="spacer"></span>
    {#if mayRead}<a class="link" href={logs(container.name)} aria-label="Logs of {container.name}">
        Logs
      </a>{/if}
  </div>
  {#if message}<pre class="notice">{message}</pre>{/if}
  <dl class="facts">
    <dt>Image</dt>
    <dd class="mono">{container.image}</dd>
    {#each Object.entries( { Command: container.command, Arguments: container.args } ) as [title, words] (title)}
      {#if words?.length}<dt>{title}</dt>
        <dd class="mono">{commandLine(...words)}</dd>{/if}
    {/each}
    {#if current?.running}<dt>Started</dt>
      <dd><Age time={current.running.startedAt} /> ago</dd>{/if}
    {#if restarts}<dt>Restarts</dt>
      <dd>{restarts}</dd>{/if}
    {#if last}
      <dt>Previous run</dt>
      <dd>
        <p>
          {endOf(last)}{#if last.finishedAt}, <Age time={last.finishedAt} /> ago{/if}.
          {#if mayRead && last.finishedAt}<a href={logs(container.name, '1')}>Read its log</a>{/if}
        </p>
        {#if last.message}<pre class="muted">{last.message}</pre>{/if}
      </dd>
    {/if}
    {#if container.ports?.length}
      <dt>Ports</dt>
      <dd>
        {container.ports
          .map((port) => `${port.containerPort}/${port.protocol ?? 'TCP'}`)
          .join(', ')}
      </dd>
    {/if}
    {#if requests}<dt>Requests</dt>
      <dd>{written(requests)}</dd>{/if}
    {#if limits}<dt>Limits</dt>
      <dd>{written(limits)}</dd>{/if}
  </dl>
  <ContainerSpec {namespace} {spec} {container} />
</div>
