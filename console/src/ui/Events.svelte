<!-- @component The events of one object, or of any `source`. The newest come first. -->
<script lang="ts">
  import { sources, type Source } from '../lib/live';
  import { watch } from '../lib/load.svelte';
  import { visible } from '../lib/logs/pieces';
  import Age from './Age.svelte';
  import Empty from './Empty.svelte';
  import Failure from './Failure.svelte';
  import Loading from './Loading.svelte';
  import ObjectLink from './ObjectLink.svelte';

  interface Props {
    of?: { kind: string; namespace?: string; name: string };
    source?: Source;
    limit?: number;
    empty?: string;
  }
  const { of, source, limit = 50, empty = 'No recent events' }: Props = $props();
  const watched = watch(
    () => (of ? sources.eventsOf(of) : source),
    () => ({ sort: 'recent', limit }),
  );
  const list = $derived(watched.list);
</script>

{#if list.status === 'failed' && list.failure}
  <Failure failure={list.failure} />
{:else}
  <div class="panel">
    {#if list.status === 'loading'}
      <Loading />
    {:else if list.total === 0}
      <Empty title={empty} />
    {:else}
      <ul>
        {#each list.rows as { uid, state, reason, recent, facts } (uid)}
          <li>
            <div class="row">
              <strong class={{ 'text-warning': state === 'warning' }}>{reason}</strong>
              {#if !of && facts.about}<ObjectLink to={facts.about} />{/if}
              <span class="spacer"></span>
              <span class="muted">
                {#if (facts.count ?? 1) > 1}{facts.count} times, last{/if}
                <Age time={recent} /> ago
              </span>
            </div>
            <p class="muted">{visible(facts.message ?? '')}</p>
          </li>
        {/each}
        {#if list.total > limit}<li class="muted">
            {list.total - limit} older ones are not shown.
          </li>{/if}
      </ul>
    {/if}
  </div>
{/if}

<style>
  ul {
    margin: 0;
    padding: 0;
    list-style: none;
  }
  li {
    padding: 8px 12px;
    overflow-wrap: anywhere;
  }
  li + li {
    border-top: 1px solid var(--border);
  }
  strong {
    font-weight: 500;
  }
</style>
