<script lang="ts">
  import { now } from '../lib/clock';
  import { duration } from '../lib/format';

  /** `time` is in seconds since 1970, or in RFC 3339. */
  const { time }: { time: number | string | null | undefined } = $props();
  const date = $derived(time ? new Date(typeof time === 'number' ? time * 1000 : time) : undefined);
</script>

{#if date && !Number.isNaN(date.getTime())}
  <time datetime={date.toISOString()} title={date.toString()}
    >{duration(now() - date.getTime() / 1000)}</time
  >
{/if}
