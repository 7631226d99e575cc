<script lang="ts">
  import { allowed, can } from '../../lib/access.svelte';
  import { api, type ApiObject } from '../../lib/api';
  import { pollFindings } from '../../lib/findings/poll.svelte';
  import { count } from '../../lib/format';
  import type { Row } from '../../lib/live';
  import { load } from '../../lib/load.svelte';
  import { apiPath } from '../../lib/resource';
  import { href, scope } from '../../lib/router.svelte';
  import { VIEWS } from '../../lib/views';
  import Empty from '../../ui/Empty.svelte';
  import LiveTable from '../../ui/LiveTable.svelte';
  import Loading from '../../ui/Loading.svelte';
  import Meter from '../../ui/Meter.svelte';
  import Page from '../../ui/Page.svelte';
  import Section from '../../ui/Section.svelte';
  import type { ColumnSpec } from '../../ui/table';
  import Tabs from '../../ui/Tabs.svelte';
  import { columnsOf } from '../resources/columns';
  import { effect, type PolicySpec } from './policy';

  type Listed = ApiObject<PolicySpec, { addresses?: { used?: number; total?: number } }>;
  interface List {
    label: string;
    resource: string;
    hint: string;
    namespaced?: boolean;
    /** Whether its rows show their state and their error. */
    judged?: boolean;
    more?: ColumnSpec<Listed>[];
  }

  const OWN = 'net.fairlead.io/v1alpha1';
  const GROUPS: { id: string; label: string; lists: List[] }[] = [
    {
      id: 'vpcs',
      label: 'VPCs',
      lists: [
        {
          label: 'VPCs',
          resource: `${OWN}/vpcs`,
          hint: 'All pods are in the default network. A Vpc gives a tenant its own addresses.',
        },
        {
          label: 'Subnets',
          resource: `${OWN}/subnets`,
          hint: "A Subnet holds the addresses of a VPC's pods.",
          more: [{ title: 'In use', cell: fill, optional: true }],
        },
        {
          label: 'Peerings',
          resource: `${OWN}/vpcpeerings`,
          hint: 'A VpcPeering lets the pods of two VPCs reach each other.',
        },
      ],
    },
    {
      id: 'gateways',
      label: 'Gateways',
      lists: [
        {
          label: 'NAT gateways',
          resource: `${OWN}/natgateways`,
          hint: "Pods reach the outside from their node's address. A NatGateway gives them a fixed one.",
        },
        {
          label: 'Floating IPs',
          resource: `${OWN}/floatingips`,
          hint: 'A FloatingIp maps an external address to one pod.',
        },
        {
          label: 'Routes',
          resource: `${OWN}/vpcroutes`,
          hint: 'A VpcRoute sends traffic through a VPN, a firewall or a gateway.',
        },
      ],
    },
    {
      id: 'services',
      label: 'Services',
      lists: [
        {
          label: 'Services',
          resource: 'v1/services',
          namespaced: true,
          judged: true,
          hint: 'A Service gives pods one address.',
        },
        {
          label: 'Ingresses',
          resource: 'networking.k8s.io/v1/ingresses',
          namespaced: true,
          judged: true,
          hint: 'An Ingress routes HTTP requests to Services.',
        },
        {
          label: 'Gateways',
          resource: 'gateway.networking.k8s.io/v1/gateways',
          namespaced: true,
          judged: true,
          hint: 'A Gateway has the listeners for HTTPRoutes and other routes.',
        },
        {
          label: 'HTTPRoutes',
          resource: 'gateway.networking.k8s.io/v1/httproutes',
          namespaced: true,
          judged: true,
          hint: "An HTTPRoute leads a Gateway's requests to Services.",
        },
      ],
    },
    {
      id: 'policies',
      label: 'Policies',
      lists: [
        {
          label: 'Network policies',
          resource: 'networking.k8s.io/v1/networkpolicies',
          namespaced: true,
          hint: 'Without a NetworkPolicy, all pods of a VPC reach each other.',
          more: (['Ingress', 'Egress'] as const).map((title) => ({
            title,
            text: (row) => effect(row.object?.spec, title),
          })),
        },
        {
          label: 'Cluster policies',
          resource: 'policy.networking.k8s.io/v1alpha2/clusternetworkpolicies',
          hint: "A ClusterNetworkPolicy decides before or after the namespaces' own policies.",
        },
        {
          label: 'Node policies',
          resource: `${OWN}/nodepolicies`,
          hint: "A NodePolicy protects the nodes' own ports.",
        },
      ],
    },
  ];

  const mayWatch = (list: List) =>
    allowed('watch', list.resource, list.namespaced ? scope.namespace : undefined);
  const isKnown = $derived(
    GROUPS.flatMap((group) => group.lists)
      .map(mayWatch)
      .every((verdict) => verdict !== undefined),
  );
  const groups = $derived(GROUPS.filter((group) => group.lists.some(mayWatch)));
  pollFindings(() => scope.namespace);
  const namespace = load((signal) =>
    scope.namespace && can('get', 'v1/namespaces', scope.namespace, scope.namespace)
      ? api.get<ApiObject>(apiPath('v1/namespaces', undefined, scope.namespace), { signal })
      : undefined,
  );
</script>

{#snippet fill(row: Row<Listed>)}
  {const { used = 0, total = 0 } = $derived(row.object?.status?.addresses ?? {})}
  <Meter label="{count(used)} of {count(total)} addresses" {used} {total} />
{/snippet}

<Page title="Networks">
  {#snippet status()}
    {#if namespace.value}
      {const { name, labels } = $derived(namespace.value.metadata)}
      <span class="muted">
        The namespace {name} is in the VPC {labels?.['net.fairlead.io/vpc'] ?? 'default'}.
      </span>
    {/if}
  {/snippet}
  {#snippet actions()}
    {#if can('get', VIEWS)}<a
        class="button"
        href={href('/traffic', { tab: 'flows', denied: 'yes' })}
      >
        Denied flows
      </a>{/if}
  {/snippet}
  {#if !isKnown}
    <Loading />
  {:else if groups.length === 0}
    <div class="panel">
      <Empty title="No networks that you may see">
        Choose a namespace in which you have a role.
      </Empty>
    </div>
  {:else}
    <Tabs tabs={groups}>
      {#snippet children(tab)}
        {#each groups
          .find((group) => group.id === tab)
          ?.lists.filter(mayWatch) ?? [] as { label, resource, hint, namespaced, judged, more } (resource)}
          <Section title={label}>
            <LiveTable
              {label}
              sort={judged ? 'state' : 'name'}
              source={{
                kinds: [resource],
                namespaces: namespaced ? scope.namespaces : [],
                objects: !!more,
                withPods: judged,
              }}
              columns={[
                'name',
                ...(namespaced ? (['namespace'] as const) : []),
                ...(judged ? (['state', 'error'] as const) : []),
                ...columnsOf(resource),
                ...(more ?? []),
                'age',
              ]}
            >
              {#snippet empty()}{hint}{/snippet}
            </LiveTable>
          </Section>
        {/each}
      {/snippet}
    </Tabs>
  {/if}
</Page>
