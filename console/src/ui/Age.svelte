<script lang="ts">
  import { now } from '../lib/clock';
  import { duration } from '../lib/format';

  interface Props {
    /** In seconds since 1970, or in RFC 3339. */
    time: number | string | null | undefined;
    clock?: () => number;
  }
  const { time, clock = now }: Props = $props();
  const ms = $derived(typeof time === 'number' ? time * 1000 : Date.parse(time ?? ''));
  const date = $derived(new Date(ms));
</script>

{#if ms}
  <time datetime={date.toISOString()} title={date.toString()}>{duration(clock() - ms / 1000)}</time>
{/if}
