<!--
@component The rows of a log that are near the screen. It stays at the end until the reader scrolls up.

A wrapped row's height is known only once it is drawn. So the other rows count as one line each, and after each change
the scroller returns to the row that was at its top.
-->
<script lang="ts">
  import { untrack } from 'svelte';
  import { SvelteSet } from 'svelte/reactivity';
  import { indexOf, type Entry } from '../../lib/logs/buffer';
  import { PODS } from '../../lib/pods/pod';
  import { hrefOf } from '../../lib/router.svelte';
  import LogJson from './LogJson.svelte';
  import LogText from './LogText.svelte';

  /** A row of one line. */
  const ROW_PX = 24;
  /** The drawn rows move in steps of this many, and at least as many are beyond each edge of the screen. */
  const STEP = 20;
  const TAGS = { debug: 'DBG', info: 'INF', warning: 'WRN', error: 'ERR' };

  interface Props {
    rows: readonly Entry[];
    marked?: RegExp;
    wraps: boolean;
    laysOutJson: boolean;
    showsLevel: boolean;
    showsPod: boolean;
    showsContainer: boolean;
    namespace: string;
    /** Pods' names are shown without this prefix. */
    workload: string;
  }
  const {
    rows,
    marked,
    wraps,
    laysOutJson,
    showsLevel,
    showsPod,
    showsContainer,
    namespace,
    workload,
  }: Props = $props();

  let scroller = $state<HTMLElement>();
  let list: HTMLElement;
  let heightPx = $state(0);
  let listPx = $state(0);
  let isAtEnd = $state(true);
  /** The row at the top, and how much of it is above the screen. */
  let top = $state.raw({ id: 0, hiddenPx: 0 });
  /** The scroll position, as last drawn. */
  let drawnPx = 0;
  const opened = new SvelteSet<number>();

  const fitting = $derived(Math.ceil(heightPx / ROW_PX));
  const position = $derived(
    isAtEnd ? rows.length - fitting : Math.min(indexOf(rows, top.id), rows.length - 1),
  );
  const first = $derived(Math.max(0, (Math.floor(position / STEP) - 1) * STEP));
  const drawn = $derived(rows.slice(first, first + fitting + 3 * STEP));

  const elements = () => [...list.children] as HTMLElement[];

  $effect(() => {
    void [drawn, heightPx, listPx, wraps, laysOutJson];
    if (!scroller) return;
    const wantedPx = isAtEnd
      ? scroller.scrollHeight
      : untrack(() => (elements()[position - first]?.offsetTop ?? 0) + top.hiddenPx);
    // Setting it would end a swipe's momentum.
    if (Math.abs(wantedPx - scroller.scrollTop) >= 1) scroller.scrollTop = wantedPx;
    drawnPx = scroller.scrollTop;
  });

  function holdAt(scrollPx: number) {
    const all = elements();
    const index = all.findLastIndex((element) => element.offsetTop <= scrollPx);
    const element = all[index];
    const hiddenPx = scrollPx - (element?.offsetTop ?? 0);
    const belowPx = hiddenPx - (element?.offsetHeight ?? 0);
    const wanted =
      belowPx < 0
        ? first + index
        : (element ? first + all.length : 0) + Math.floor(belowPx / ROW_PX);
    top = {
      id: (rows[wanted] ?? rows.at(-1))?.id ?? 0,
      hiddenPx: belowPx < 0 ? hiddenPx : belowPx % ROW_PX,
    };
  }

  function scrolled({ scrollTop, scrollHeight, clientHeight }: HTMLElement) {
    // The event of the effect's own scrolling may come after the log has grown again.
    if (scrollTop === drawnPx) return;
    holdAt((drawnPx = scrollTop));
    isAtEnd = scrollHeight - scrollTop - clientHeight < 2;
  }

  function toggle(id: number) {
    if (!opened.delete(id)) opened.add(id);
    // New lines must not move the fields away.
    holdAt(scroller?.scrollTop ?? 0);
    isAtEnd = false;
  }

  const clock = (time: string) => new Date(time).toTimeString().slice(0, 8);
  const short = (pod: string) =>
    pod.startsWith(`${workload}-`) ? pod.slice(workload.length + 1) : pod;
</script>

<div class="frame">
  <!-- svelte-ignore a11y_no_noninteractive_tabindex (the keyboard scrolls it) -->
  <div
    class={['panel mono', { wraps }]}
    role="log"
    aria-label="Log"
    aria-live="off"
    tabindex="0"
    bind:this={scroller}
    bind:clientHeight={heightPx}
    onscroll={(event) => scrolled(event.currentTarget)}
  >
    <div
      class="rows"
      style:padding-top="{first * ROW_PX}px"
      style:padding-bottom="{(rows.length - first - drawn.length) * ROW_PX}px"
      bind:this={list}
      bind:clientHeight={listPx}
    >
      {#each drawn as { id, kind, line, level, text, json, look } (id)}
        <div class={['line', kind, level, line?.stream]}>
          {#if line}
            <span class="source">
              <time datetime={line.time} title="{line.time} on {line.node}, {line.stream}">
                {clock(line.time)}
              </time>
              {#if showsLevel}<span class="level" title={level}>{level && TAGS[level]}</span>{/if}
              {#if showsPod}
                <a
                  tabindex="-1"
                  title={line.pod}
                  href={hrefOf({ resource: PODS, namespace, name: line.pod }, { tab: 'logs' })}
                >
                  {short(line.pod)}
                </a>
              {/if}
              {#if showsContainer}<span>{line.container}</span>{/if}
            </span>
          {/if}
          <span class="text">
            {#if json && laysOutJson}<LogJson
                {json}
                {marked}
                hasLevel={!!level}
                isOpen={opened.has(id)}
                ontoggle={() => toggle(id)}
              />{:else}<LogText {text} {marked} {look} />{/if}
          </span>
        </div>
      {/each}
    </div>
  </div>
  {#if !isAtEnd && listPx > heightPx}<button onclick={() => (isAtEnd = true)}>
      Go to the end
    </button>{/if}
</div>

<style>
  .frame {
    position: relative;
  }
  .panel {
    position: relative;
    height: max(280px, 100dvh - 300px);
    overflow-anchor: none;
  }
  .rows {
    width: max-content;
    min-width: 100%;
  }
  .wraps .rows {
    width: auto;
  }
  .line {
    display: flex;
    gap: 12px;
    min-height: 24px;
    padding: 3px 12px;
    line-height: 18px;
  }
  .line:hover {
    background: var(--bg-subtle);
  }
  .stderr {
    box-shadow: inset 2px 0 var(--border-strong);
  }
  .warning {
    box-shadow: inset 2px 0 var(--warning);
  }
  .error,
  .error:hover {
    background: var(--failing-bg);
    box-shadow: inset 2px 0 var(--failing);
  }
  .note,
  .note:hover {
    background: var(--warning-bg);
    color: var(--warning);
  }
  .source {
    display: flex;
    flex: none;
    align-items: start;
    gap: 8px;
    color: var(--muted);
  }
  .continued .source {
    visibility: hidden;
  }
  .level {
    width: 3ch;
  }
  .warning .level {
    color: var(--warning);
  }
  .error .level {
    color: var(--failing);
  }
  .text {
    min-width: 0;
    white-space: pre;
    tab-size: 4;
    unicode-bidi: isolate;
  }
  .wraps .text {
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
  a {
    margin: -3px 0;
    padding: 3px 0;
    color: var(--accent);
    text-decoration: underline var(--border-strong);
    text-underline-offset: 3px;
  }
  button {
    position: absolute;
    right: 24px;
    bottom: 20px;
  }
  @media (width < 760px) {
    .panel {
      height: max(280px, 100dvh - 140px);
    }
    .wraps .line {
      flex-direction: column;
      gap: 0;
      padding-inline: 8px;
    }
    .wraps .source {
      font-size: 11px;
    }
    .wraps .continued .source {
      display: none;
    }
  }
</style>
