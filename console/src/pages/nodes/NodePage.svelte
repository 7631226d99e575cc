<script lang="ts">
  import { allowed, can } from '../../lib/access.svelte';
  import { pollFindings } from '../../lib/findings/poll.svelte';
  import { sources } from '../../lib/live';
  import { watchOne } from '../../lib/load.svelte';
  import { href, scope } from '../../lib/router.svelte';
  import { VIEWS } from '../../lib/views';
  import Age from '../../ui/Age.svelte';
  import Cause from '../../ui/Cause.svelte';
  import Conditions from '../../ui/Conditions.svelte';
  import Events from '../../ui/Events.svelte';
  import Found from '../../ui/Found.svelte';
  import Labels from '../../ui/Labels.svelte';
  import ObjectYaml from '../../ui/ObjectYaml.svelte';
  import Page from '../../ui/Page.svelte';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';
  import Tabs from '../../ui/Tabs.svelte';
  import PodTable from '../pods/PodTable.svelte';
  import Capacity from './Capacity.svelte';
  import Dataplane from './Dataplane.svelte';
  import Images from './Images.svelte';
  import { NODES, NODE_PAGES, type Node } from './node';
  import NodeActions from './NodeActions.svelte';
  import Usage from './Usage.svelte';

  const { name }: { name: string } = $props();
  const target = $derived({ resource: NODES, name });
  const watched = watchOne<Node>(() => target);
  pollFindings(() => undefined);
  const seesAllPods = $derived(allowed('watch', 'v1/pods'));
  const pods = $derived(
    seesAllPods === undefined
      ? undefined
      : sources.podsOn(name, seesAllPods ? [] : scope.namespaces),
  );
</script>

<Page title={name} trail={[{ label: 'Nodes', href: href('/nodes') }]}>
  {#snippet status()}{#if watched.row}<Status
        state={watched.row.state}
        label={watched.row.reason}
      />{/if}{/snippet}
  {#snippet actions()}{#if watched.row?.object}<NodeActions
        node={watched.row.object}
      />{/if}{/snippet}
  <Found list={watched.list}>
    {#snippet children(node, row)}
      {const info = $derived(node.status?.nodeInfo ?? {})}
      <Cause {row} />
      <Tabs
        tabs={[
          { id: 'overview', label: 'Overview' },
          can('get', VIEWS) && { id: 'network', label: 'Network' },
          { id: 'images', label: 'Images' },
          can('watch', 'v1/events', 'default') && { id: 'events', label: 'Events' },
          { id: 'yaml', label: 'YAML' },
        ]}
      >
        {#snippet children(tab)}
          {#if tab === 'overview'}
            {#if can('get', NODE_PAGES, undefined, name)}<Usage {node} />{/if}
            <div class="columns">
              <Section title="Capacity"><Capacity {node} /></Section>
              <Section title="Machine">
                <dl class="facts panel padded">
                  <dt>Addresses</dt>
                  <dd>{node.status?.addresses?.map((one) => one.address).join(', ')}</dd>
                  <dt>Pod ranges</dt>
                  <dd>{node.spec?.podCIDRs?.join(', ') ?? 'None'}</dd>
                  <dt>System</dt>
                  <dd>
                    {[info.osImage, info.kernelVersion, info.architecture]
                      .filter(Boolean)
                      .join(', ')}
                  </dd>
                  <dt>Version</dt>
                  <dd>{info.kubeletVersion}</dd>
                  <dt>Age</dt>
                  <dd><Age time={row.created} /></dd>
                  <dt>Taints</dt>
                  <dd>
                    {node.spec?.taints
                      ?.map(
                        ({ key, value, effect }) => `${key}${value ? `=${value}` : ''}:${effect}`,
                      )
                      .join(', ') || 'None'}
                  </dd>
                  <dt>Labels</dt>
                  <dd><Labels labels={node.metadata.labels} /></dd>
                </dl>
              </Section>
            </div>
            <Section title="Pods"><PodTable source={pods} /></Section>
            <Section title="Conditions">
              <Conditions conditions={node.status?.conditions ?? []} />
            </Section>
          {:else if tab === 'network'}<Dataplane {name} />
          {:else if tab === 'images'}<Images {node} />
          {:else if tab === 'events'}<Events of={{ kind: 'Node', name }} />
          {:else}<ObjectYaml {target} />{/if}
        {/snippet}
      </Tabs>
    {/snippet}
  </Found>
</Page>
