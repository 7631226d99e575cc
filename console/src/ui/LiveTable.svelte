<!-- @component A live list. The server filters and sorts it, and sends only the rows near the screen. -->
<script lang="ts" generics="T">
  import { untrack, type Snippet } from 'svelte';
  import { SvelteMap } from 'svelte/reactivity';
  import { innerHeight, innerWidth } from 'svelte/reactivity/window';
  import { roughlyNow } from '../lib/clock';
  import { pageFindings } from '../lib/findings/poll.svelte';
  import { count } from '../lib/format';
  import { STATES, troubleOf, type Row, type Source } from '../lib/live';
  import { watch } from '../lib/load.svelte';
  import { hrefOf, router } from '../lib/router.svelte';
  import { steady } from '../lib/steady.svelte';
  import Age from './Age.svelte';
  import Empty from './Empty.svelte';
  import Failure from './Failure.svelte';
  import Filter from './Filter.svelte';
  import LiveRows from './LiveRows.svelte';
  import Loading from './Loading.svelte';
  import Status from './Status.svelte';
  import {
    ROW_PX,
    drawnAt,
    printed,
    stylesOf,
    windowAt,
    type ColumnSpec,
    type TableColumn,
  } from './table';

  interface Props {
    /** The plural, such as `Pods`. */
    label: string;
    source: Source | undefined;
    columns: ColumnSpec<T>[];
    /** The page's main table fills the screen, has filters, and keeps its view in the address. */
    main?: boolean;
    sort?: string;
    descending?: boolean;
    /** The height of any other table, in rows. */
    height?: number;
    /** Says what to do about an empty list. */
    empty?: Snippet;
    /** Gets the rows near the screen, whenever they change. */
    onrows?: (rows: Row<T>[]) => void;
    /** The actions for the rows that the user has chosen, and a way to forget that choice. Only for a `main` table. */
    bulk?: Snippet<[Row<T>[], () => void]>;
  }
  const {
    label,
    source,
    columns,
    main = false,
    sort = 'state',
    descending = false,
    height = 10,
    empty,
    onrows,
    bulk,
  }: Props = $props();

  /** The most rows that the server sends at once. */
  const PICKED_MAX = 500;

  let local = $state<Partial<Record<string, string>>>({});
  let scroller = $state<HTMLElement>();
  let scrollPx = $state(0);
  let widthPx = $state(0);
  /** By uid. */
  const picked = new SvelteMap<string, Row<T>>();
  let isPickingAll = $state(false);

  const chosen = $derived(main ? router.query : local);
  const order = $derived(chosen.sort ?? (descending ? `-${sort}` : sort));
  const states = $derived(STATES.filter((one) => one === chosen.state));
  const heightPx = $derived(
    main ? Math.max(300, (innerHeight.current ?? 0) - 180) : (height + 1) * ROW_PX + 2,
  );
  const view = $derived({
    text: chosen.q,
    states,
    sort: order.replace(/^-/, ''),
    descending: order.startsWith('-'),
  });
  const watched = watch<T>(
    () => source,
    () => ({ ...view, ...windowAt(scrollPx, heightPx) }),
  );
  const { amended } = pageFindings();
  const list = $derived({ ...watched.list, rows: watched.list.rows.map(amended) });
  const whole = watch<T>(
    () => (isPickingAll ? source : undefined),
    () => ({ ...view, limit: PICKED_MAX }),
  );
  const filterText = $derived(JSON.stringify([source, chosen.q, states]));
  const drawn = $derived(drawnAt(scrollPx, heightPx, list));
  const isNarrow = $derived((innerWidth.current ?? 0) < 760);
  const printerColumns = steady(() => list.columns);
  const shown = $derived(
    [...(bulk ? [pickColumn()] : []), ...columns.flatMap(expand)].filter(
      (column) => !(isNarrow && column.optional),
    ),
  );
  /** The longest text so far, by the column's title, so that the columns rest while the rows scroll. */
  const longest: Partial<Record<string, number>> = {};
  const stylesText = steady(() =>
    stylesOf(shown, measure, widthPx || Infinity, view.sort).join('\n'),
  );
  const styles = $derived(stylesText.current.split('\n'));

  $effect(() => onrows?.(list.rows));
  // An action must not reach rows that the filter hides.
  $effect(() => {
    void filterText;
    untrack(forget);
  });
  $effect(() => {
    if (!isPickingAll || whole.list.status === 'loading') return;
    for (const row of whole.list.rows) picked.set(row.uid, row);
    isPickingAll = false;
  });

  function forget() {
    picked.clear();
    isPickingAll = false;
  }

  function pickColumn(): TableColumn<T> {
    return { title: '', width: { minPx: 38 }, cell: pickCell };
  }

  function measure({ title, text }: TableColumn<T>): number {
    return (longest[title] = list.rows.reduce(
      (most, row) => Math.max(most, String(text?.(row) ?? '').length),
      longest[title] ?? 0,
    ));
  }

  function expand(column: ColumnSpec<T>): TableColumn<T>[] {
    switch (column) {
      case 'name':
        return [
          {
            title: 'Name',
            sort: column,
            keptPx: isNarrow ? (bulk ? 170 : 188) : 210,
            extraPx: 14,
            cell: nameCell,
            text: (row) => row.name,
          },
        ];
      case 'namespace':
        if (source?.namespaces?.length === 1) return [];
        return [{ title: 'Namespace', sort: column, optional: true, text: (row) => row.namespace }];
      case 'kind':
        return [
          { title: 'Kind', sort: column, keptPx: 120, optional: true, text: (row) => row.kind },
        ];
      case 'state':
        return [
          {
            title: 'State',
            sort: column,
            keptPx: isNarrow && bulk ? 150 : 165,
            extraPx: 14,
            cell: stateCell,
            text: (row) => row.reason,
          },
        ];
      case 'error':
        return [
          {
            title: 'Last error',
            keptPx: 195,
            optional: true,
            cell: errorCell,
            text: troubleOf,
          },
        ];
      case 'age':
        return [
          {
            title: 'Age',
            sort: column,
            width: { minPx: 68 },
            number: true,
            optional: true,
            spare: 3,
            cell: ageCell,
          },
        ];
      case 'printed':
        return printed(printerColumns.current);
      default:
        return [column];
    }
  }

  function choose(changes: Record<string, string>) {
    if (main) router.set(changes);
    else local = { ...local, ...changes };
    scroller?.scrollTo({ top: 0 });
  }

  function sortBy({ sort = '', descending }: TableColumn<T>) {
    const [first, second] = descending ? [`-${sort}`, sort] : [sort, `-${sort}`];
    choose({ sort: order === first ? second : first });
  }

  function direction({ sort }: TableColumn<T>) {
    if (sort === undefined) return undefined;
    return order === sort ? 'ascending' : order === `-${sort}` ? 'descending' : undefined;
  }

  function leaveFilter(event: KeyboardEvent) {
    if (event.key !== 'ArrowDown' && event.key !== 'Enter') return;
    event.preventDefault();
    scroller?.querySelector<HTMLElement>(`[aria-rowindex='${drawn.offset + 2}'] a`)?.focus();
  }
</script>

{#snippet pickCell(row: Row<T>)}
  <input
    type="checkbox"
    aria-label="Choose {row.name}"
    bind:checked={
      () => picked.has(row.uid), (is) => (is ? picked.set(row.uid, row) : picked.delete(row.uid))
    }
  />
{/snippet}
{#snippet nameCell(row: Row<T>)}<a class="name" href={hrefOf(row)}>{row.name}</a>{/snippet}
{#snippet stateCell(row: Row<T>)}<Status state={row.state} label={row.reason} />{/snippet}
{#snippet errorCell(row: Row<T>)}
  <span class={['error', row.error && row.state === 'failing' ? 'text-failing' : 'muted']}>
    {troubleOf(row)}
  </span>
{/snippet}
{#snippet ageCell(row: Row<T>)}<span class="muted">
    <Age time={row.created} clock={roughlyNow} />
  </span>{/snippet}

<div class="stack">
  {#if main && list.failure?.code !== 403}
    <div class="row">
      <Filter label="Filter {label}" ontext={(q) => choose({ q })} onkeydown={leaveFilter} />
      {#each STATES as one (one)}
        {const isChosen = $derived(one === chosen.state)}
        {#if isChosen || (list.counts[one] && list.counts[one] !== (states.length ? 0 : list.total))}
          <button
            class="quiet"
            aria-pressed={isChosen}
            onclick={() => choose({ state: isChosen ? '' : one })}
          >
            <Status state={one} label="{count(list.counts[one] ?? 0)} {one}" />
          </button>
        {/if}
      {/each}
      <span class="spacer"></span>
      {#if bulk && picked.size > 0}
        <span role="status">{count(picked.size)} chosen</span>
        {@render bulk([...picked.values()], forget)}
      {/if}
      {#if list.total > 0}<span class="muted">{count(list.total)} in all</span>{/if}
    </div>
  {/if}
  {#if list.failure}<Failure failure={list.failure} />{/if}
  {#if list.status !== 'failed'}
    <!-- svelte-ignore a11y_no_noninteractive_tabindex (the keyboard scrolls it) -->
    <div
      class="panel"
      role="group"
      aria-label={label}
      tabindex="0"
      style:max-height="{heightPx}px"
      bind:this={scroller}
      bind:clientWidth={widthPx}
      onscroll={(event) => (scrollPx = event.currentTarget.scrollTop)}
    >
      {#if list.status === 'loading'}
        <Loading />
      {:else if list.total === 0 && (chosen.q || chosen.state)}
        <Empty title="Nothing matches">
          <button onclick={() => choose({ q: '', state: '' })}>Clear the filter</button>
        </Empty>
      {:else if list.total === 0}
        <Empty
          title="No {label.replace(/^[A-Z](?=[a-z ]*$)/, (first) => first.toLowerCase())}"
          children={empty}
        />
      {:else}
        <div
          role="table"
          aria-label={label}
          aria-rowcount={list.total + 1}
          style:--row="{ROW_PX}px"
        >
          <div class="head" role="row" aria-rowindex="1">
            {#each shown as column, index (index)}
              {#if styles[index]}
                <div
                  role="columnheader"
                  style={styles[index]}
                  class={{ number: column.number }}
                  aria-sort={direction(column)}
                >
                  {#if bulk && index === 0}
                    <input
                      type="checkbox"
                      aria-label="Choose all"
                      indeterminate={picked.size > 0 && picked.size < list.total}
                      bind:checked={
                        () => isPickingAll || picked.size > 0,
                        (is) => (is ? (isPickingAll = true) : forget())
                      }
                    /><span class="visually-hidden">Chosen</span>
                  {:else if column.sort}
                    <button onclick={() => sortBy(column)}>{column.title}</button>
                  {:else}{column.title}{/if}
                </div>
              {/if}
            {/each}
          </div>
          <LiveRows rows={drawn.rows} offset={drawn.offset} total={list.total}>
            {#snippet cells(row)}
              {#each shown as column, index (index)}
                {#if styles[index]}
                  {const text = $derived(column.text?.(row))}
                  <div role="cell" style={styles[index]} title={text?.toString()}>
                    {#if column.cell}{@render column.cell(row)}{:else}{text}{/if}
                  </div>
                {/if}
              {/each}
            {/snippet}
          </LiveRows>
        </div>
      {/if}
    </div>
  {/if}
  {#if main && list.skipped.length > 0}
    <p class="muted">
      Not shown, for lack of rights: {list.skipped
        .map((one) => one.resource.split('/').at(-1))
        .join(', ')}.
    </p>
  {/if}
</div>

<style>
  [type='checkbox'] {
    vertical-align: middle;
  }
  .error {
    display: -webkit-box;
    overflow: hidden;
    font-size: 12px;
    line-height: 15px;
    white-space: normal;
    overflow-wrap: anywhere;
    -webkit-box-orient: vertical;
    -webkit-line-clamp: 2;
    line-clamp: 2;
  }
  .panel {
    overflow-anchor: none;
    scroll-padding-top: 36px;
  }
  [role='table'] :global([role='row']) {
    display: flex;
    align-items: center;
    height: var(--row);
  }
  [role='cell'],
  [role='columnheader'] {
    padding: 0 12px;
    overflow: clip;
    line-height: 28px;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .head {
    position: sticky;
    top: 0;
    z-index: 1;
    background: var(--bg-subtle);
    box-shadow: 0 1px var(--border);
    color: var(--muted);
    font-size: 12px;
    font-weight: 500;
  }
  .head button {
    justify-content: start;
    min-width: 24px;
    padding: 0;
    border: 0;
    background: none;
    color: inherit;
    gap: 4px;
  }
  .head .number button {
    justify-content: end;
  }
  [aria-sort] {
    color: var(--text);
  }
  [aria-sort] button::after {
    content: '';
    width: 7px;
    height: 4px;
    background: currentcolor;
    clip-path: polygon(50% 0, 100% 100%, 0 100%);
  }
  [aria-sort='descending'] button::after {
    rotate: 180deg;
  }
  .name {
    font-weight: 500;
  }
</style>
