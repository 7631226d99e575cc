<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { kinds, type Kind } from '../../lib/kinds';
  import { load } from '../../lib/load.svelte';
  import { href, router, scope } from '../../lib/router.svelte';
  import { listPath } from '../../lib/routes';
  import Await from '../../ui/Await.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Filter from '../../ui/Filter.svelte';
  import Page from '../../ui/Page.svelte';

  const loaded = load(() => kinds({ fresh: true }));
  const text = $derived(router.query.q ?? '');
  const shown = $derived(
    (loaded.value ?? []).filter(isShown).sort((a, b) => a.kind.localeCompare(b.kind)),
  );
  const groups = $derived([...new Set(shown.map((kind) => kind.group))].sort());

  function isShown({ resource, kind, shortNames, preferred, verbs, namespaced }: Kind) {
    const isFound = [resource, kind, ...shortNames]
      .join(' ')
      .toLowerCase()
      .includes(text.trim().toLowerCase());
    return (
      isFound &&
      preferred &&
      verbs.includes('watch') &&
      can('watch', resource, namespaced ? scope.namespace : '')
    );
  }
</script>

<Page title="All kinds">
  {#snippet actions()}<a class="button" href={href('/apply')}>Apply YAML</a>{/snippet}
  <Filter label="Filter kinds" />
  <Await {loaded}>
    <div class="panel">
      {#each groups as group (group)}
        <section>
          <h2 class="muted">{group || 'core'}</h2>
          <div>
            {#each shown.filter((kind) => kind.group === group) as { resource, kind } (resource)}
              <a class="truncate" href={href(listPath(resource))}>{kind}</a>
            {/each}
          </div>
        </section>
      {:else}
        <Empty title="No kind to show">
          Clear the filter, or choose a namespace in which you have rights.
        </Empty>
      {/each}
    </div>
  </Await>
</Page>

<style>
  section {
    display: flex;
    flex-wrap: wrap;
    column-gap: 16px;
    padding: 6px 12px;
  }
  section + section {
    border-top: 1px solid var(--border);
  }
  h2 {
    width: 220px;
    font-weight: 400;
    overflow-wrap: anywhere;
  }
  h2,
  section a {
    padding: 3px 0;
  }
  section div {
    display: grid;
    flex: 1 1 240px;
    grid-template-columns: repeat(auto-fill, minmax(230px, 1fr));
    column-gap: 16px;
  }
  section a {
    font-weight: 500;
  }
</style>
