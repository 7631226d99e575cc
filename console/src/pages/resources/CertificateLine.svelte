<!-- @component A TLS Secret that an Ingress or a Gateway names: its state and its end. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { moment } from '../../lib/format';
  import { watch } from '../../lib/load.svelte';
  import { isValidFor } from '../../lib/network/rules';
  import { hrefOf } from '../../lib/router.svelte';
  import Status from '../../ui/Status.svelte';

  interface Props {
    namespace: string;
    name: string;
    /** Those that it must be valid for. */
    hosts: string[];
    isOrdered: boolean;
  }
  const { namespace, name, hosts, isOrdered }: Props = $props();
  const resource = 'v1/secrets';
  const watched = watch(() =>
    can('watch', resource, namespace)
      ? { kinds: [resource], namespaces: [namespace], name }
      : undefined,
  );
  const row = $derived(watched.list.rows[0]);
  const certificate = $derived(row?.facts.certificate);
  const lacking = $derived(
    certificate ? hosts.filter((host) => !isValidFor(certificate.names, host)) : [],
  );
</script>

<div class="row">
  <a class="link" href={hrefOf({ resource, namespace, name })}>Secret {name}</a>
  {#if row && lacking.length > 0 && row.state !== 'failing'}
    <Status state="failing" label="Wrong host" /><span>
      It is not valid for {lacking.join(', ')}.
    </span>
  {:else if row?.reason}
    <Status state={row.state} label={row.reason} />
  {:else if !row && watched.list.status === 'live'}
    <Status state="failing" label={isOrdered ? 'Not issued yet' : 'Does not exist'} />
    {#if isOrdered}<span class="muted">The events show the order.</span>{/if}
  {/if}
  {#if certificate}
    <span class="muted">
      for {certificate.names.join(', ') || certificate.subject}, until {moment(certificate.end)}
    </span>
  {/if}
  {#if isOrdered}<span class="tag">ACME</span>{/if}
</div>

<style>
  .row {
    row-gap: 0;
    overflow-wrap: anywhere;
  }
  a {
    line-height: 24px;
  }
</style>
