<script lang="ts">
  import type { List, Row } from '../../lib/live';
  import { router } from '../../lib/router.svelte';
  import {
    changedFields,
    comparable,
    imagesOf,
    type Revision,
    type Workload,
  } from '../../lib/workloads/workload';
  import Age from '../../ui/Age.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Failure from '../../ui/Failure.svelte';
  import Loading from '../../ui/Loading.svelte';
  import Comparison from '../../ui/yaml/Comparison.svelte';
  import RollbackAction from './RollbackAction.svelte';

  /** `revisions` are the rows of `list`, the current one first. */
  const {
    row,
    workload,
    list,
    revisions,
  }: { row: Row; workload: Workload; list: List; revisions: Row<Revision>[] } = $props();

  /** A text, so that a change of the pods' numbers does not compare anew. */
  const templates = $derived(
    JSON.stringify(
      Object.fromEntries(
        revisions.map(({ facts, object }) => [facts.revision, object && comparable(object)]),
      ),
    ),
  );

  async function read(from: string, to: string) {
    const all = JSON.parse(templates) as Record<string, unknown>;
    const { toYaml } = await import('../../lib/yaml/text');
    const text = (revision: string) => toYaml(all[revision], { sortMapEntries: true });
    return [{ title: "The pods' template", before: text(from), after: text(to) }];
  }
</script>

{#if list.failure}<Failure failure={list.failure} />{/if}
{#if revisions.length > 0}
  {#if row.facts.paused}<p class="notice">Resume the Deployment before you roll it back.</p>{/if}
  <div class="panel">
    <table>
      <thead>
        <tr>
          <th>Revision</th><th>Change</th><th class="number">Age</th><th>
            <span class="visually-hidden">Action</span>
          </th>
        </tr>
      </thead>
      <tbody>
        {#each revisions as revision, index (revision.uid)}
          {const earlier = $derived(revisions[index + 1]?.object)}
          <tr>
            <td>{revision.facts.revision}</td>
            <td class="change">
              <div class="mono">{imagesOf(revision.object)}</div>
              <div class="muted">{revision.facts.changeCause}</div>
              {#if earlier && revision.object}
                <a href={router.with({ from: '', to: revision.facts.revision })}>
                  Changed: {changedFields(earlier, revision.object).join(', ') || 'nothing'}
                </a>
              {/if}
              {#if revision.error}<div class="text-failing">{revision.error}</div>{/if}
            </td>
            <td class="number muted"><Age time={revision.created} /></td>
            <td class="number">
              {#if index === 0}<span class="tag">current</span>{/if}
              <RollbackAction {row} {workload} choices={index === 0 ? [] : [revision]} />
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </div>
  {#if list.total > revisions.length}<p class="muted">
      {list.total - revisions.length} more are not shown.
    </p>{/if}
  {#if revisions.length > 1}<Comparison
      revisions={revisions.flatMap(({ facts }) => facts.revision ?? [])}
      {read}
    />{/if}
{:else if list.status === 'loading'}
  <Loading />
{:else if !list.failure}
  <div class="panel">
    <Empty title="No revisions">Each change of the pods' template adds one.</Empty>
  </div>
{/if}

<style>
  .panel {
    position: relative;
  }
  .change {
    overflow-wrap: anywhere;
  }
</style>
