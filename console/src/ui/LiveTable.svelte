<!-- @component A live list. The server filters and sorts it, and sends only the rows near the screen. -->
<script lang="ts" generics="T">
  import type { Snippet } from 'svelte';
  import { innerHeight, innerWidth } from 'svelte/reactivity/window';
  import { roughlyNow } from '../lib/clock';
  import { count } from '../lib/format';
  import { STATES, type Row, type Source } from '../lib/live';
  import { watch } from '../lib/load.svelte';
  import { hrefOf, router } from '../lib/router.svelte';
  import { steady } from '../lib/steady.svelte';
  import Age from './Age.svelte';
  import Empty from './Empty.svelte';
  import Failure from './Failure.svelte';
  import LiveRows from './LiveRows.svelte';
  import Loading from './Loading.svelte';
  import Status from './Status.svelte';
  import {
    ROW_PX,
    drawnAt,
    printed,
    styleOf,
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
  }: Props = $props();

  let local = $state<Partial<Record<string, string>>>({});
  let scroller = $state<HTMLElement>();
  let scrollPx = $state(0);

  const chosen = $derived(main ? router.query : local);
  const order = $derived(chosen.sort ?? (descending ? `-${sort}` : sort));
  const states = $derived(STATES.filter((one) => one === chosen.state));
  const heightPx = $derived(
    main ? Math.max(300, (innerHeight.current ?? 0) - 180) : (height + 1) * ROW_PX + 2,
  );
  const watched = watch<T>(
    () => source,
    () => ({
      text: chosen.q,
      states,
      sort: order.replace(/^-/, ''),
      descending: order.startsWith('-'),
      ...windowAt(scrollPx, heightPx),
    }),
  );
  const list = $derived(watched.list);
  const drawn = $derived(drawnAt(scrollPx, heightPx, list));
  const isNarrow = $derived((innerWidth.current ?? 0) < 760);
  const printerColumns = steady(() => list.columns);
  const shown = $derived(
    columns.flatMap(expand).filter((column) => !(isNarrow && column.optional)),
  );
  /** The longest text so far, by the column's title, so that the columns rest while the rows scroll. */
  const longest: Partial<Record<string, number>> = {};
  const stylesText = steady(() =>
    shown.map((column) => styleOf(column, measure(column))).join('\n'),
  );
  const styles = $derived(stylesText.current.split('\n'));

  $effect(() => onrows?.(list.rows));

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
            keptPx: isNarrow ? 188 : 210,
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
            keptPx: 175,
            extraPx: 14,
            cell: stateCell,
            text: (row) => row.reason,
          },
        ];
      case 'error':
        return [
          {
            title: 'Last error',
            keptPx: 100,
            optional: true,
            cell: errorCell,
            text: (row) => row.error ?? row.waiting,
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

{#snippet nameCell(row: Row<T>)}<a class="name" href={hrefOf(row)}>{row.name}</a>{/snippet}
{#snippet stateCell(row: Row<T>)}<Status state={row.state} label={row.reason} />{/snippet}
{#snippet errorCell(row: Row<T>)}
  <span class={row.error && row.state === 'failing' ? 'text-failing' : 'muted'}
    >{row.error ?? row.waiting}</span
  >
{/snippet}
{#snippet ageCell(row: Row<T>)}<span class="muted"
    ><Age time={row.created} clock={roughlyNow} /></span
  >{/snippet}

<div class="stack">
  {#if main && list.failure?.code !== 403}
    <div class="row">
      <input
        type="search"
        data-filter
        placeholder="Filter"
        aria-label="Filter {label}"
        aria-keyshortcuts="/"
        maxlength="200"
        value={chosen.q ?? ''}
        oninput={(event) => choose({ q: event.currentTarget.value })}
        onkeydown={leaveFilter}
      />
      {#each STATES as one (one)}
        {@const isChosen = one === chosen.state}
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
      onscroll={(event) => (scrollPx = event.currentTarget.scrollTop)}
    >
      {#if list.status === 'loading'}
        <Loading />
      {:else if list.total === 0 && (chosen.q || chosen.state)}
        <Empty title="Nothing matches"
          ><button onclick={() => choose({ q: '', state: '' })}>Clear the filter</button></Empty
        >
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
              {@const { sort } = column}
              <div
                role="columnheader"
                style={styles[index]}
                class={{ number: column.number }}
                aria-sort={direction(column)}
              >
                {#if sort}
                  <button onclick={() => choose({ sort: order === sort ? `-${sort}` : sort })}
                    >{column.title}</button
                  >
                {:else}{column.title}{/if}
              </div>
            {/each}
          </div>
          <LiveRows rows={drawn.rows} offset={drawn.offset} total={list.total}>
            {#snippet cells(row)}
              {#each shown as column, index (index)}
                {@const text = column.text?.(row)}
                <div role="cell" style={styles[index]} title={text?.toString()}>
                  {#if column.cell}{@render column.cell(row)}{:else}{text}{/if}
                </div>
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
  input {
    width: 240px;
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
