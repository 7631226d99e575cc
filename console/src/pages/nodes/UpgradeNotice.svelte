<!-- @component The newest Upgrade, unless it has succeeded. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { watch } from '../../lib/load.svelte';
  import { hrefOf } from '../../lib/router.svelte';
  import { UPGRADES } from '../../lib/routes';
  import Status from '../../ui/Status.svelte';
  import { goalOf, progressOf, type Upgrade } from './upgrade';

  const watched = watch<Upgrade>(
    () => (can('watch', UPGRADES) ? { kinds: [UPGRADES], objects: true } : undefined),
    () => ({ sort: 'age', limit: 5 }),
  );
  const row = $derived(watched.list.rows.find(({ object }) => !object?.spec?.dryRun));
</script>

{#if row?.object && row.state !== 'done'}
  {const { used, total } = $derived(progressOf(row.object))}
  <p class={['notice', { failing: row.state === 'failing' }]}>
    <Status state={row.state} label={row.reason} />: the Upgrade
    <a href={hrefOf(row)}>{row.name}</a>, which
    {goalOf(row.object)}. {#if total > 0}{used} of {total} machines are done.{/if}
    {row.error ?? row.waiting}
  </p>
{/if}
