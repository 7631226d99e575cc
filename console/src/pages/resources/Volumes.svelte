<!-- @component Claims of one namespace: their state, how full they are, and their last backups. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { pageFindings } from '../../lib/findings/poll.svelte';
  import { bytes } from '../../lib/format';
  import type { Row } from '../../lib/live';
  import { load, watch } from '../../lib/load.svelte';
  import { apiPath } from '../../lib/resource';
  import { href, hrefOf } from '../../lib/router.svelte';
  import {
    BACKUPS,
    backupsOf,
    fillOf,
    type Backup,
    type Summary,
  } from '../../lib/workloads/claims';
  import Age from '../../ui/Age.svelte';
  import Meter from '../../ui/Meter.svelte';
  import Status from '../../ui/Status.svelte';

  interface Props {
    namespace: string;
    claims: Row[];
    /** The pods that may mount them. Only their nodes know how full the claims are. */
    pods: Row[];
  }
  const { namespace, claims, pods }: Props = $props();
  const { amended } = pageFindings();
  const NODES_MAX = 10;
  const backups = watch<Backup>(
    () =>
      can('watch', BACKUPS, namespace)
        ? { kinds: [BACKUPS], namespaces: [namespace], objects: true }
        : undefined,
    () => ({ limit: 100 }),
  );
  const allBackups = $derived(backups.list.rows.flatMap((row) => row.object ?? []));
  // A text, so that a change of the pods' states asks nothing anew.
  const nodes = $derived.by(() => {
    const mounting = claims.flatMap(
      ({ name }) => pods.find(({ facts }) => facts.node && facts.claims?.includes(name)) ?? [],
    );
    return [...new Set(mounting.map(({ facts }) => facts.node))].sort().slice(0, NODES_MAX).join();
  });
  const summaries = load((signal) => {
    if (!nodes || !can('get', 'v1/nodes/proxy')) return undefined;
    const ask = (node: string) =>
      api
        .get<Summary>(`${apiPath('v1/nodes/proxy', undefined, node)}/stats/summary`, { signal })
        .catch(() => ({}));
    return Promise.all(nodes.split(',').map(ask));
  }, 60_000);
</script>

<div class="panel">
  <table>
    <thead><tr><th>Claim</th><th>Size</th><th>Last backup</th></tr></thead>
    <tbody>
      {#each claims.map(amended) as claim (claim.uid)}
        {const fill = $derived(fillOf(claim, summaries.value ?? []))}
        <tr>
          <td>
            <div class="row">
              <a href={hrefOf(claim)}>{claim.name}</a><Status
                state={claim.state}
                label={claim.reason}
              />
            </div>
            <div class={claim.state === 'failing' ? 'text-failing' : 'muted'}>{claim.error}</div>
          </td>
          <td>
            {claim.facts.size}
            {#if fill}
              <div class="muted">{bytes(fill.used)} of {bytes(fill.total)} in use</div>
              <Meter label="Use of {claim.name}" {...fill} />
            {/if}
          </td>
          <td>
            {#each backupsOf(claim, allBackups) as { backup, result } (backup.metadata.name)}
              {const error = $derived(result.backupError ?? result.checkError)}
              <div class="row">
                <span>
                  {#if result.lastBackupTime}<Age time={result.lastBackupTime} /> ago, {bytes(
                      result.bytes ?? 0,
                    )}{:else}None yet{/if}
                </span>
                <a href={hrefOf({ resource: BACKUPS, namespace, name: backup.metadata.name })}>
                  {backup.metadata.name}
                </a>
                <span class="mono muted">
                  {backup.spec?.suspend ? 'suspended' : backup.spec?.schedule}
                </span>
              </div>
              {#if error}<div class="text-failing">{error}</div>{/if}
            {:else}
              {#if backups.list.status === 'live'}
                <div class="row">
                  <span class="text-warning">Not backed up</span>
                  {#if can('create', BACKUPS, namespace)}
                    <a
                      href={href('/apply', {
                        ns: namespace,
                        apiVersion: 'net.fairlead.io/v1alpha1',
                        kind: 'VolumeBackup',
                      })}
                    >
                      Set up backups
                    </a>
                  {/if}
                </div>
              {/if}
            {/each}
          </td>
        </tr>
      {/each}
    </tbody>
  </table>
</div>

<style>
  td {
    vertical-align: top;
    overflow-wrap: anywhere;
  }
  td:nth-child(2) {
    width: 25%;
    min-width: 84px;
  }
  .row {
    row-gap: 0;
  }
  td,
  a {
    line-height: 24px;
  }
</style>
