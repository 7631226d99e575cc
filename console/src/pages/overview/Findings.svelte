<script lang="ts">
  import { api } from '../../lib/api';
  import { load } from '../../lib/load.svelte';
  import { commandLine } from '../../lib/resource';
  import { scope } from '../../lib/router.svelte';
  import Age from '../../ui/Age.svelte';
  import Await from '../../ui/Await.svelte';
  import ObjectLink from '../../ui/ObjectLink.svelte';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';

  interface Finding {
    check: string;
    severity: keyof typeof STATE_OF;
    subject: { kind: string; namespace?: string; name?: string };
    message: string;
    remedy: string;
    since: string;
  }

  const STATE_OF = { critical: 'failing', warning: 'warning', info: 'paused' } as const;
  const FOLDED = 5;
  const below = $derived(scope.namespace && `/namespaces/${encodeURIComponent(scope.namespace)}`);
  const findings = load(
    (signal) => api.get<Finding[]>(`/fairlead/v1${below}/findings`, { signal }),
    5000,
  );
  let showsAll = $state(false);
</script>

<Section title="Health">
  {#snippet actions()}<code class="muted"
      >{commandLine('netctl', 'doctor', ...scope.namespaces.flatMap((name) => ['-n', name]))}</code
    >{/snippet}
  <Await loaded={findings}>
    {#snippet children(all)}
      <ul class="panel">
        {#if all.every((finding) => finding.severity === 'info')}
          <li><Status state="ok" label="The doctor finds no lasting fault" /></li>
        {/if}
        {#each showsAll ? all : all.slice(0, FOLDED) as finding, index (index)}
          <li>
            <div class="row">
              <strong><Status state={STATE_OF[finding.severity]} label={finding.check} /></strong>
              <span class="spacer"><ObjectLink to={finding.subject} /></span>
              <span class="muted">for <Age time={finding.since} /></span>
            </div>
            <p>{finding.message}</p>
            <p class="muted">{finding.remedy}</p>
          </li>
        {/each}
        {#if all.length > FOLDED}
          <li>
            <button class="quiet" onclick={() => (showsAll = !showsAll)}
              >{showsAll ? 'Show fewer' : `Show all ${all.length}`}</button
            >
          </li>
        {/if}
      </ul>
    {/snippet}
  </Await>
</Section>

<style>
  ul {
    margin: 0;
    padding: 0;
    list-style: none;
  }
  li {
    padding: 10px 12px;
    overflow-wrap: anywhere;
  }
  li + li {
    border-top: 1px solid var(--border);
  }
  p {
    padding-left: 15px;
  }
  strong {
    font-weight: 500;
  }
</style>
