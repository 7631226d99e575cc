<!-- @component The rows of a log that are near the screen. It stays at the end until the reader scrolls up. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import type { LogBuffer } from '../../lib/logs/buffer';
  import { piecesOf } from '../../lib/logs/pieces';
  import { PODS } from '../../lib/pods/pod';
  import { hrefOf } from '../../lib/router.svelte';

  const ROW_PX = 24;
  /** Rows beyond each edge of the screen. */
  const SPARE = 30;

  interface Props {
    /** The buffer changes in place, so each change comes in a new wrapper. */
    log: { buffer: LogBuffer };
    marked?: RegExp;
    showsPod: boolean;
    showsContainer: boolean;
    namespace: string;
    /** Pods' names are shown without this prefix. */
    workload: string;
  }
  const { log, marked, showsPod, showsContainer, namespace, workload }: Props = $props();

  let scroller = $state<HTMLElement>();
  let heightPx = $state(0);
  let isAtEnd = $state(true);
  /** The number of the top row, with its fraction. It stays while the buffer lets earlier rows go. */
  let top = $state(0);
  /** The buffer's skipped rows and the scroll position, as last drawn. */
  let drawn = { skipped: 0, px: 0 };

  const total = $derived(log.buffer.entries.length);
  const skipped = $derived(log.buffer.skippedRows);
  const fitting = $derived(Math.ceil(heightPx / ROW_PX));
  const first = $derived(
    Math.max(0, (isAtEnd ? total - fitting : Math.floor(top) - skipped) - SPARE),
  );
  const rows = $derived(log.buffer.entries.slice(first, first + fitting + 2 * SPARE));

  $effect(() => {
    void heightPx;
    if (!scroller) return;
    if (isAtEnd) scroller.scrollTop = total * ROW_PX;
    else if (skipped !== drawn.skipped)
      scroller.scrollTop = (untrack(() => top) - skipped) * ROW_PX;
    drawn = { skipped, px: scroller.scrollTop };
  });

  function scrolled({ scrollTop, scrollHeight, clientHeight }: HTMLElement) {
    // The event of the effect's own scrolling may come after the log has grown again.
    if (scrollTop === drawn.px) return;
    drawn.px = scrollTop;
    top = drawn.skipped + scrollTop / ROW_PX;
    isAtEnd = scrollHeight - scrollTop - clientHeight < 2;
  }

  const clock = (time: string) => new Date(time).toTimeString().slice(0, 8);
  const short = (pod: string) =>
    pod.startsWith(`${workload}-`) ? pod.slice(workload.length + 1) : pod;
</script>

<div class="frame">
  <!-- svelte-ignore a11y_no_noninteractive_tabindex (the keyboard scrolls it) -->
  <div
    class="panel mono"
    role="log"
    aria-label="Log"
    aria-live="off"
    tabindex="0"
    style:--row="{ROW_PX}px"
    bind:this={scroller}
    bind:clientHeight={heightPx}
    onscroll={(event) => scrolled(event.currentTarget)}
  >
    <div class="rows" style:height="{total * ROW_PX}px" style:padding-top="{first * ROW_PX}px">
      {#each rows as entry (entry)}
        <div class={['line', entry.kind, entry.line?.stream]}>
          {#if entry.line}
            <time
              datetime={entry.line.time}
              title="{entry.line.time} on {entry.line.node}, {entry.line.stream}"
              >{clock(entry.line.time)}</time
            >
            {#if showsPod}
              <a
                tabindex="-1"
                title={entry.line.pod}
                href={hrefOf({ resource: PODS, namespace, name: entry.line.pod }, { tab: 'logs' })}
                >{short(entry.line.pod)}</a
              >
            {/if}
            {#if showsContainer}<span class="muted">{entry.line.container}</span>{/if}
          {/if}
          <span class="text"
            >{#each piecesOf(entry.text, marked) as piece, index (index)}<span class={piece.kind}
                >{piece.text}</span
              >{/each}</span
          >
        </div>
      {/each}
    </div>
  </div>
  {#if !isAtEnd}<button onclick={() => (isAtEnd = true)}>Go to the end</button>{/if}
</div>

<style>
  .frame {
    position: relative;
  }
  .panel {
    height: max(280px, 100dvh - 300px);
    overflow-anchor: none;
  }
  .rows {
    width: max-content;
    min-width: 100%;
  }
  .line {
    height: var(--row);
    padding: 0 12px;
    line-height: var(--row);
    white-space: nowrap;
  }
  .line > :not(.text) {
    margin-right: 4px;
  }
  .line:hover {
    background: var(--bg-subtle);
  }
  .stderr {
    box-shadow: inset 2px 0 var(--border-strong);
  }
  .note,
  .note:hover,
  .match {
    background: var(--warning-bg);
    color: var(--warning);
  }
  .match {
    font-weight: 600;
  }
  .continued > :not(.text) {
    visibility: hidden;
  }
  .text {
    white-space: pre;
    unicode-bidi: isolate;
  }
  time,
  .control {
    color: var(--muted);
  }
  a {
    color: var(--accent);
    text-decoration: underline var(--border-strong);
    text-underline-offset: 3px;
  }
  button {
    position: absolute;
    right: 24px;
    bottom: 20px;
  }
</style>
