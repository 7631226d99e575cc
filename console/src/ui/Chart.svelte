<!-- @component Values over time. uPlot loads with the first chart. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import type uPlot from 'uplot';
  import { load } from '../lib/load.svelte';
  import { theme } from '../lib/theme.svelte';
  import Empty from './Empty.svelte';
  import { ticksUpTo } from './ticks';

  /** The labels have no seconds, so ticks are at least a minute apart. */
  const STEPS_S = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map((minutes) => minutes * 60);

  interface Props {
    title: string;
    /** Seconds since 1970, ascending. */
    times: number[];
    /** The first is filled. The others, such as limits, are dashed. */
    series: { label: string; values: (number | null)[] }[];
    format: (value: number) => string;
    /** Puts the ticks at powers of two, which are round numbers of bytes. */
    binary?: boolean;
    height?: number;
  }
  const { title, times, series, format, binary = false, height = 150 }: Props = $props();
  const library = load(
    async () =>
      (await Promise.all([import('uplot'), import('uplot/dist/uPlot.min.css')]))[0].default,
  );
  let width = $state(0);
  let pointed = $state<number>();
  const lines = $derived(series.length);
  const data = $derived<uPlot.AlignedData>([times, ...series.map((one) => one.values)]);
  const position = $derived(pointed ?? times.length - 1);
  const clock = (seconds: number) => new Date(seconds * 1000).toTimeString().slice(0, 5);

  /** A sample between two gaps has no line, so it gets a dot. */
  function loneSamples(plot: uPlot, line: number): number[] {
    const has = (index: number) => typeof plot.data[line]?.[index] === 'number';
    return [...times.keys()].filter((index) => has(index) && !has(index - 1) && !has(index + 1));
  }

  function draw(element: HTMLElement) {
    const Plot = library.value;
    if (!Plot) return;
    const axis = {
      stroke: theme.token('--muted'),
      font: `11px ${theme.token('--font')}`,
      ticks: { show: false },
    };
    const first = {
      stroke: theme.token('--accent'),
      fill: `${theme.token('--accent')}18`,
      width: 1.5,
    };
    const further = { stroke: axis.stroke, dash: [4, 4] };
    let ticks = [0, 1];
    const options: uPlot.Options = {
      width: untrack(() => width),
      height,
      // A time at the right edge needs half of its label's width.
      padding: [12, 18, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false } },
      scales: {
        y: { range: (_, __, max) => [0, (ticks = ticksUpTo(max, format, binary)).at(-1) ?? 1] },
      },
      axes: [
        {
          ...axis,
          size: 26,
          space: 70,
          incrs: STEPS_S,
          grid: { show: false },
          values: (_, ticks) => ticks.map(clock),
        },
        {
          ...axis,
          size: 64,
          splits: () => ticks,
          grid: { stroke: theme.token('--border'), width: 1 },
          values: (_, ticks) => ticks.map((tick) => format(tick)),
        },
      ],
      series: [
        {},
        ...Array.from({ length: lines }, (_, index) => ({
          ...(index ? further : first),
          points: { show: false, size: 4, filter: loneSamples },
        })),
      ],
      hooks: { setCursor: [({ cursor }) => (pointed = cursor.idx ?? undefined)] },
    };
    const plot = untrack(() => new Plot(options, data, element));
    $effect(() => plot.setData(data));
    $effect(() => plot.setSize({ width, height }));
    return () => plot.destroy();
  }
</script>

<figure class="panel padded">
  <figcaption class="row">
    <span class="spacer">{title}</span>
    {#if pointed !== undefined}<span class="muted">{clock(times[pointed] ?? 0)}</span>{/if}
    {#each series as { label, values }, index (index)}
      {const value = $derived(values[position])}
      {#if typeof value === 'number'}<span>
          <span class="muted">{label}</span>
          {format(value)}
        </span>{/if}
    {/each}
  </figcaption>
  <div class={{ empty: times.length < 2 }} style:height="{height}px" bind:clientWidth={width}>
    {#if times.length < 2}
      <Empty title="No samples yet">The chart fills as they arrive.</Empty>
    {:else}
      <div role="img" aria-label="{title} over time" {@attach draw}></div>
    {/if}
  </div>
</figure>

<style>
  figure {
    overflow: hidden;
  }
  .empty {
    display: grid;
    align-content: center;
  }
  figcaption {
    font-weight: 500;
  }
</style>
