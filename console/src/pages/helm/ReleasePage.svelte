<script lang="ts">
  import { valuesText } from '../../lib/helm/manifest';
  import { chartOf, stateOf } from '../../lib/helm/release';
  import { watchRevisions } from '../../lib/helm/revisions.svelte';
  import { commandLine } from '../../lib/resource';
  import { href } from '../../lib/router.svelte';
  import Age from '../../ui/Age.svelte';
  import Await from '../../ui/Await.svelte';
  import Copy from '../../ui/Copy.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Page from '../../ui/Page.svelte';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';
  import Tabs from '../../ui/Tabs.svelte';
  import History from './History.svelte';
  import Objects from './Objects.svelte';

  const { namespace, name }: { namespace: string; name: string } = $props();
  const loaded = watchRevisions(
    () => namespace,
    () => `owner=helm,name=${name}`,
  );
  const revisions = $derived(loaded.value?.toSorted((a, b) => b.number - a.number) ?? []);
  const current = $derived(revisions[0]);
  let isRevealed = $state(false);
  const TABS = [
    { id: 'overview', label: 'Overview' },
    { id: 'values', label: 'Values' },
    { id: 'history', label: 'History' },
  ];
</script>

{#snippet concealed(title: string)}
  <div class="panel">
    <Empty title="{title} may contain passwords">
      <button onclick={() => (isRevealed = true)}>Show them</button>
    </Empty>
  </div>
{/snippet}

{#snippet values(title: string, text: string, none: string)}
  <Section {title}>
    {#snippet actions()}{#if text}<Copy {text} label={title} />{/if}{/snippet}
    <pre class={['panel', 'padded', { muted: !text }]}>{text || none}</pre>
  </Section>
{/snippet}

<Page
  title={name}
  trail={[
    { label: 'Helm releases', href: href('/helm') },
    { label: namespace, href: href('/helm', { ns: namespace }) },
  ]}
>
  {#snippet status()}{#if current}<Status
        state={stateOf(current)}
        label={current.status}
      />{/if}{/snippet}
  {#snippet actions()}<code class="muted">
      {commandLine('helm', '-n', namespace, 'status', name)}
    </code>{/snippet}
  <Await {loaded}>
    {#if current}
      {const { info, chart, config } = $derived(current.release)}
      {#if stateOf(current) === 'failing'}<p class="notice failing">
          {current.error ?? info?.description}
        </p>{/if}
      <Tabs tabs={TABS}>
        {#snippet children(tab)}
          {#if tab === 'history'}
            <History {revisions} bind:isRevealed />
          {:else if tab === 'values'}
            {#if isRevealed}
              <div class="columns">
                {@render values('Given values', valuesText(config), 'None.')}
                {@render values("The chart's defaults", valuesText(chart?.values), 'None.')}
              </div>
            {:else}{@render concealed('The values')}{/if}
          {:else}
            <Objects revision={current} />
            <div class="columns">
              <Section title="Details">
                <dl class="facts panel padded">
                  <dt>Chart</dt>
                  <dd>{chartOf(current.release)}</dd>
                  {#if chart?.metadata?.appVersion}<dt>Application</dt>
                    <dd>{chart.metadata.appVersion}</dd>{/if}
                  <dt>Revision</dt>
                  <dd>{current.number}</dd>
                  <dt>Updated</dt>
                  <dd><Age time={current.time} /> ago</dd>
                </dl>
              </Section>
              {#if info?.notes}
                <Section title="Notes">
                  {#if isRevealed}<pre
                      class="panel padded">{info.notes}</pre>{:else}{@render concealed(
                      'The notes',
                    )}{/if}
                </Section>
              {/if}
            </div>
          {/if}
        {/snippet}
      </Tabs>
    {:else}
      <div class="panel">
        <Empty title="This release does not exist">
          It was uninstalled, or the address is wrong.
        </Empty>
      </div>
    {/if}
  </Await>
</Page>
