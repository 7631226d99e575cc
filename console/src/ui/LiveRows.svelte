<!--
@component The rows of a `LiveTable`. While they change positions, their elements stay and are only drawn elsewhere.
The document's order follows when the rows rest, and before the Tab key needs it.
-->
<script lang="ts" generics="R extends { uid: string }">
  import { flushSync, type Snippet } from 'svelte';
  import { inOrder, isInOrder, refilled, type Slots } from './slots';
  import { ROW_PX } from './table';

  interface Props {
    /** The rows from `offset` on. */
    rows: R[];
    offset: number;
    total: number;
    cells: Snippet<[R]>;
  }
  const { rows, offset, total, cells }: Props = $props();

  const REST_MS = 400;
  /** The table counts from 1, and begins with its head. */
  const FIRST_INDEX = 2;

  let group: HTMLElement;
  let focusedUid: string | undefined;
  let last: Slots<R> = { keys: [], rows: [], positions: [] };
  let slots = $derived((last = refilled(last, rows, focusedUid)));
  const positions = $derived(slots.positions);
  const first = $derived(Math.min(offset, total));
  const shifts = new WeakMap<Element, number>();

  // An effect for each row would leave more garbage than the rows' changes.
  $effect(() => {
    // New rows at the top push most others down alike. The padding does that for all at once.
    const common = positions.reduce((most, position, index) => Math.max(most, position - index), 0);
    group.style.paddingTop = `${(first + common) * ROW_PX}px`;
    positions.forEach((position, index) => {
      const element = group.children[index] as HTMLElement;
      const shift = position - index - common;
      element.setAttribute('aria-rowindex', String(first + position + FIRST_INDEX));
      if (shift === shifts.get(element)) return;
      shifts.set(element, shift);
      // Also at 0: adding or removing a transform costs more than changing it.
      element.style.transform = `translateY(${shift * ROW_PX}px)`;
    });
    if (isInOrder(positions)) return;
    const timer = setTimeout(sortElements, REST_MS);
    return () => clearTimeout(timer);
  });

  function sortElements() {
    if (isInOrder(positions)) return;
    const focused = group.querySelector<HTMLElement>(':focus');
    flushSync(() => (slots = last = inOrder(last)));
    // An element loses the focus if it is moved.
    focused?.focus({ preventScroll: true });
  }

  /** The arrows, j and k move between the rows' links. */
  function step(event: KeyboardEvent) {
    const isDown = event.key === 'ArrowDown' || event.key === 'j';
    if (!isDown && event.key !== 'ArrowUp' && event.key !== 'k') return;
    if (event.ctrlKey || event.metaKey || !(event.target instanceof HTMLAnchorElement)) return;
    const index = Number(event.target.closest('[role=row]')?.getAttribute('aria-rowindex'));
    group.querySelector<HTMLElement>(`[aria-rowindex='${index + (isDown ? 1 : -1)}'] a`)?.focus();
    event.preventDefault();
  }
</script>

<svelte:window onkeydown={(event) => event.key === 'Tab' && sortElements()} />

<!-- svelte-ignore a11y_no_noninteractive_element_interactions (the keys come from the rows' links) -->
<div role="rowgroup" style:height="{total * ROW_PX}px" bind:this={group} onkeydown={step}>
  {#each slots.rows as row, index (slots.keys[index])}
    <div role="row" onfocusin={() => (focusedUid = row.uid)}>{@render cells(row)}</div>
  {/each}
</div>

<style>
  [role='row'] {
    box-shadow: inset 0 1px var(--border);
  }
  [role='row']:is(:hover, :focus-within) {
    background: var(--bg-subtle);
  }
</style>
