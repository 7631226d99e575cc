<!-- @component The URLs and addresses of Services, and of the Ingresses and routes that lead to them. -->
<script lang="ts">
  import { pageFindings } from '../../lib/findings/poll.svelte';
  import type { Row } from '../../lib/live';
  import type { Entrance } from '../../lib/network/entrances.svelte';
  import { accessPointsOf, type AccessPoint, type Service } from '../../lib/network/rules';
  import { hrefOf } from '../../lib/router.svelte';
  import Copy from '../../ui/Copy.svelte';
  import Status from '../../ui/Status.svelte';
  import Url from './Url.svelte';

  const { services, entrances }: { services: Row<Service>[]; entrances: Entrance[] } = $props();

  /** Of each Ingress or route, until the user asks for all. */
  const URLS_MAX = 3;
  /** Of all Ingresses and routes together. */
  const LINES_MAX = 8;
  const { amended } = pageFindings();
  let showsAll = $state(false);

  function ofEntrance({ row, urls, address }: Entrance): (AccessPoint & { row: Row })[] {
    const note = (url: string) =>
      address && !url.includes(address) ? `its host must resolve to ${address}` : '';
    if (urls.length === 0) return [{ text: '', isUrl: false, note: 'no single URL', row }];
    return urls.map((text) => ({ text, isUrl: true, note: note(text), row }));
  }

  const routed = $derived(entrances.map(ofEntrance));
  const first = $derived(routed.flatMap((own) => own.slice(0, URLS_MAX)).slice(0, LINES_MAX));
  const rest = $derived(routed.flat().length - first.length);
  const lines = $derived([
    ...(showsAll ? routed.flat() : first),
    ...services.flatMap((row) =>
      (row.object ? accessPointsOf(row.object) : []).map((point) => ({ ...point, row })),
    ),
  ]);
</script>

<ul class="panel" aria-label="Addresses">
  {#each lines as { text, isUrl, note, row }, index (index)}
    {const { state, reason, error } = $derived(amended(row))}
    <li class="row">
      {#if isUrl}<Url url={text} />{:else}<span class="mono">{text}</span>{/if}
      <span class="muted spacer">{note}</span>
      <span class="row">
        <a class="link" href={hrefOf(row)}>{row.kind} {row.name}</a>
        <span title={error}><Status {state} label={reason} /></span>
        {#if text}<Copy {text} label={text} />{/if}
      </span>
    </li>
  {/each}
  {#if rest > 0}
    <li>
      <button class="quiet" onclick={() => (showsAll = !showsAll)}>
        {showsAll ? 'Show fewer' : `Show ${rest} more`}
      </button>
    </li>
  {/if}
</ul>

<style>
  ul {
    position: relative;
    margin: 0;
    padding: 0;
    list-style: none;
  }
  li {
    gap: 0 12px;
    padding: 4px 4px 4px 12px;
    overflow-wrap: anywhere;
  }
  li + li {
    border-top: 1px solid var(--border);
  }
  .spacer {
    flex-basis: auto;
  }
  .link {
    line-height: 24px;
  }
</style>
