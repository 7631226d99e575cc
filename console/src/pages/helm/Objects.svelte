<!-- @component The objects in a revision's manifest, with their present states. -->
<script lang="ts">
  import { objectsOf } from '../../lib/helm/manifest';
  import type { Revision } from '../../lib/helm/release';
  import { findKind, kinds } from '../../lib/kinds';
  import { STATES, troubleOf, type Row } from '../../lib/live';
  import { load, watch } from '../../lib/load.svelte';
  import { hrefOf } from '../../lib/router.svelte';
  import { pollFindings } from '../../lib/findings/poll.svelte';
  import Await from '../../ui/Await.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';

  const { revision }: { revision: Revision } = $props();
  /** The most kinds times namespaces of a live list. */
  const FEEDS_MAX = 128;
  const loaded = load(async () => {
    const objects = objectsOf(revision.release);
    const all = await kinds();
    return objects.map((object) => {
      const kind = findKind(all, object);
      const namespace =
        kind?.namespaced === false ? undefined : object.metadata.namespace || revision.namespace;
      return { resource: kind?.resource, kind: object.kind, namespace, name: object.metadata.name };
    });
  });
  const source = $derived.by(() => {
    const namespaces = [
      ...new Set([
        revision.namespace,
        ...(loaded.value ?? []).flatMap(({ namespace }) => namespace ?? []),
      ]),
    ];
    const all = [...new Set(loaded.value?.flatMap(({ resource }) => resource ?? []))];
    const kinds = all.slice(0, Math.floor(FEEDS_MAX / namespaces.length));
    // Helm gives this label to all that it installs.
    return kinds.length > 0
      ? { kinds, namespaces, labels: 'app.kubernetes.io/managed-by=Helm', withPods: true }
      : undefined;
  });
  const watched = watch(
    () => source,
    () => ({ limit: 500 }),
  );
  const { amended } = pollFindings(() => revision.namespace);

  const lines = $derived.by(() => {
    const { rows, total, status, skipped } = watched.list;
    const all = (loaded.value ?? []).map((object) => {
      const { resource = '', namespace, name } = object;
      const row = rows.find(
        (row) => row.resource === resource && row.namespace === namespace && row.name === name,
      );
      const isSeen =
        status === 'live' &&
        rows.length === total &&
        source?.kinds.includes(resource) &&
        !skipped.some((one) => one.resource === resource);
      const missing =
        isSeen || !resource ? ({ state: 'failing', reason: 'Missing' } as const) : undefined;
      const told: Pick<Row, 'state' | 'reason' | 'error' | 'waiting'> | undefined = row
        ? amended(row)
        : missing;
      return { ...object, told };
    });
    return all.sort(
      (a, b) => STATES.indexOf(a.told?.state ?? 'ok') - STATES.indexOf(b.told?.state ?? 'ok'),
    );
  });
</script>

<Section title="Objects">
  <Await {loaded}>
    <div class="panel">
      {#if lines.length === 0}
        <Empty title="No objects" />
      {:else}
        <table>
          <thead><tr><th>Object</th><th>State</th></tr></thead>
          <tbody>
            {#each lines as { resource, kind, namespace, name, told }, index (index)}
              <tr>
                <td>
                  {#if resource}<a href={hrefOf({ resource, namespace, name })}>
                      {`${kind} ${name}`}
                    </a>{:else}{kind} {name}{/if}
                  {#if namespace && namespace !== revision.namespace}<span class="muted">
                      in {namespace}
                    </span>{/if}
                </td>
                <td>
                  {#if told}<Status state={told.state} label={told.reason || 'Exists'} />
                    <span class="muted">{troubleOf(told)}</span>{/if}
                </td>
              </tr>
            {/each}
          </tbody>
        </table>
      {/if}
    </div>
  </Await>
</Section>

<style>
  td {
    vertical-align: top;
    overflow-wrap: anywhere;
  }
  td:first-child {
    width: 40%;
  }
</style>
