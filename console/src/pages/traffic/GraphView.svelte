<!-- @component A graph as a picture. Boxes link to their objects, and edges to their traces. -->
<script lang="ts">
  import { allowed } from '../../lib/access.svelte';
  import { hrefOf, router } from '../../lib/router.svelte';
  import { BOX_PX, layout, related, shortened, type Graph, type Layout } from './graph';

  const { graph, label }: { graph: Graph; label: string } = $props();
  const COLUMN_PX_MIN = 240;
  /** More labels than these would cover each other. */
  const LABELS_MAX = 10;
  const LETTER_PX = 6.6;

  let available = $state(0);
  let pointed = $state<string>();
  const width = $derived(Math.max(COLUMN_PX_MIN * graph.columns.length, available));
  const picture = $derived(layout(graph, width));
  const lit = $derived(pointed ? related(graph.edges, pointed).map((edge) => edge.id) : undefined);
  const labelled = $derived(
    picture.edges.filter((edge) => edge.label && (!lit || lit.includes(edge.id))),
  );
  const letters = $derived(Math.floor((picture.boxWidth - 20) / LETTER_PX));
  const mayOpenNodes = $derived(allowed('watch', 'v1/nodes'));

  function pointing(id: string) {
    const [enter, leave] = [() => (pointed = id), () => (pointed = undefined)];
    return {
      onpointerenter: enter,
      onfocus: enter,
      onpointerleave: leave,
      onblur: leave,
      'data-id': id,
    };
  }

  /** Up and down move among the links of the same sort. Left and right follow the path. */
  function step(event: KeyboardEvent & { currentTarget: HTMLElement }) {
    const links = [...event.currentTarget.querySelectorAll<SVGElement>('a[data-id]')];
    const id = event.target instanceof SVGElement ? event.target.dataset.id : undefined;
    const all = [...picture.boxes, ...picture.edges].filter((one) =>
      links.some((link) => link.dataset.id === one.id),
    );
    const here = all.find((one) => one.id === id);
    if (!here || event.altKey || !event.key.startsWith('Arrow')) return;
    const edge = picture.edges.find((one) => one.id === id);
    const column = all.filter((one) => one.x === here.x).sort((a, b) => a.y - b.y);
    const next = {
      ArrowUp: column[column.indexOf(here) - 1]?.id,
      ArrowDown: column[column.indexOf(here) + 1]?.id,
      ArrowLeft: edge?.from ?? picture.edges.find((one) => one.to === id)?.id,
      ArrowRight: edge?.to ?? picture.edges.find((one) => one.from === id)?.id,
    }[event.key];
    links.find((link) => link.dataset.id === next)?.focus();
    event.preventDefault();
  }
</script>

{#snippet content(box: Layout['boxes'][number])}
  {const figure = $derived(box.problem ?? box.figure ?? '')}
  <g class={{ failing: box.problem }} transform="translate({box.x} {box.y})">
    <title>{box.title}, {box.detail}</title>
    <rect x="1" width={picture.boxWidth - 2} height={BOX_PX} rx="6" />
    <text class="title" x="10" y="19">{shortened(box.title, letters - 2)}</text>
    <text class="small" x="10" y="36">
      {shortened(box.detail, letters + (figure ? -1 : 2) - figure.length)}
    </text>
    <text class="small figure" x={picture.boxWidth - 10} y="36">{figure}</text>
  </g>
{/snippet}

<!-- svelte-ignore a11y_no_noninteractive_element_interactions (the arrows move between its links) -->
<div class="panel padded" role="group" aria-label={label} onkeydown={step}>
  <div bind:clientWidth={available}>
    <svg {width} height={picture.height}>
      {#each picture.columns as { title, x } (title)}<text class="small" x={x + 2} y="13">
          {title}
        </text>{/each}
      {#each picture.rules as y (y)}<path class="rule" d="M0 {y}H{width}" />{/each}
      {#each picture.edges as edge (edge.id)}
        <g
          class={[
            'edge',
            { busy: edge.weight > 0, failing: edge.isFailing, dim: lit && !lit.includes(edge.id) },
          ]}
        >
          {#if edge.question || edge.facts.length > 0}
            <a
              href={router.with({ trace: edge.id })}
              aria-label="Trace {edge.name}, {edge.label || 'idle'}"
              {...pointing(edge.id)}
            >
              <path class="reach" d={edge.path} />
              <path d={edge.path} stroke-width={edge.thickness} />
            </a>
          {:else}
            <path d={edge.path} stroke-width={edge.thickness} />
          {/if}
        </g>
      {/each}
      {#each picture.boxes as box (box.id)}
        {#if box.target && (box.target.resource !== 'v1/nodes' || mayOpenNodes)}
          <a href={hrefOf(box.target)} {...pointing(box.id)}>{@render content(box)}</a>
        {:else if box.filter}
          <a href={router.with({ q: box.filter, page: '' })} {...pointing(box.id)}>
            {@render content(box)}
          </a>
        {:else}
          {@render content(box)}
        {/if}
      {/each}
      {#each labelled.filter((edge) => graph.bands || labelled.length <= LABELS_MAX || edge.id === pointed) as edge (edge.id)}
        {const { x, y, half } = $derived(edge.labelAt)}
        <g class={['label', { failing: edge.isFailing }]} aria-hidden="true">
          <rect x={x - half} y={y - 8} width={2 * half} height="16" rx="8" />
          <text class="small" {x} y={y + 4}>{edge.label}</text>
        </g>
      {/each}
    </svg>
  </div>
</div>

<style>
  svg {
    display: block;
  }
  a:hover {
    text-decoration: none;
  }
  a:focus-visible {
    outline: none;
  }
  text {
    fill: var(--text);
  }
  .title {
    font-weight: 500;
  }
  .small {
    fill: var(--muted);
    font-size: 11px;
  }
  .figure {
    fill: var(--text);
    text-anchor: end;
  }
  .label {
    text-anchor: middle;
    pointer-events: none;
  }
  .failing .figure,
  .label.failing text {
    fill: var(--failing);
  }
  rect {
    fill: var(--bg-subtle);
    stroke: var(--border-strong);
  }
  .failing rect {
    fill: var(--failing-bg);
    stroke: var(--failing);
  }
  a:is(:hover, :focus-visible) rect {
    stroke: var(--accent);
    stroke-width: 2px;
  }
  path {
    fill: none;
    stroke: var(--border-strong);
  }
  .rule {
    stroke: var(--border);
  }
  .busy path {
    stroke: var(--accent);
  }
  .edge.failing path {
    stroke: var(--failing);
    stroke-dasharray: 6 4;
  }
  .edge a .reach {
    stroke: var(--accent);
    stroke-width: 14px;
    stroke-opacity: 0;
    stroke-dasharray: none;
  }
  .edge a:is(:hover, :focus-visible) .reach {
    stroke-opacity: 0.3;
  }
  .dim {
    opacity: 0.2;
  }
</style>
