<script lang="ts">
  import { chartOf, newest, stateOf, type Revision } from '../../lib/helm/release';
  import { watchRevisions } from '../../lib/helm/revisions.svelte';
  import { STATES } from '../../lib/live';
  import { commandLine } from '../../lib/resource';
  import { href, router, scope } from '../../lib/router.svelte';
  import Age from '../../ui/Age.svelte';
  import Await from '../../ui/Await.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Filter from '../../ui/Filter.svelte';
  import Page from '../../ui/Page.svelte';
  import Status from '../../ui/Status.svelte';

  const loaded = watchRevisions(
    () => scope.namespace,
    () => 'owner=helm,status!=superseded',
    newest,
  );
  const text = $derived(router.query.q ?? '');
  const rank = (one: Revision) => STATES.indexOf(stateOf(one));
  const shown = $derived(
    (loaded.value ?? [])
      .filter((one) =>
        [one.name, one.namespace, one.status, chartOf(one.release)]
          .join(' ')
          .toLowerCase()
          .includes(text.trim().toLowerCase()),
      )
      .sort((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name)),
  );
</script>

<Page title="Helm releases">
  {#snippet actions()}<code class="muted">
      {commandLine('helm', 'list', ...(scope.namespace ? ['-n', scope.namespace] : ['-A']))}
    </code>{/snippet}
  <Filter label="Filter releases" />
  <Await {loaded}>
    <div class="panel">
      {#if shown.length === 0}
        <Empty title={text ? 'Nothing matches' : 'No releases'}>
          {text ? 'Clear the filter.' : 'A chart appears here after helm install.'}
        </Empty>
      {:else}
        <table>
          <thead>
            <tr>
              <th>Name</th>
              {#if !scope.namespace}<th class="wide">Namespace</th>{/if}
              <th>State</th><th class="wide">Chart</th><th class="wide">Application</th>
              <th class="wide number">Revision</th><th class="wide number">Updated</th>
            </tr>
          </thead>
          <tbody>
            {#each shown as revision (`${revision.namespace}/${revision.name}`)}
              {const { namespace, name, number, status, time, release, error } = $derived(revision)}
              <tr>
                <td>
                  <a href={href(`/helm/${namespace}/${name}`)}>{name}</a>{#if !scope.namespace}<div
                      class="narrow muted"
                    >
                      {namespace}
                    </div>{/if}
                </td>
                {#if !scope.namespace}<td class="wide">{namespace}</td>{/if}
                <td class="state">
                  <Status state={stateOf(revision)} label={status} />
                  {#if stateOf(revision) === 'failing'}<div class="text-failing">
                      {error ?? release.info?.description}
                    </div>{/if}
                </td>
                <td class="wide">{chartOf(release)}</td>
                <td class="wide">{release.chart?.metadata?.appVersion}</td>
                <td class="wide number">{number}</td>
                <td class="wide number muted"><Age {time} /></td>
              </tr>
            {/each}
          </tbody>
        </table>
      {/if}
    </div>
  </Await>
</Page>

<style>
  td {
    vertical-align: top;
  }
  .state {
    overflow-wrap: anywhere;
  }
  .wide {
    white-space: nowrap;
  }
  @media (width >= 760px) {
    .narrow {
      display: none;
    }
  }
  @media (width < 760px) {
    .wide {
      display: none;
    }
  }
</style>
