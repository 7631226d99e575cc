<!-- @component Shows the command that joins a machine. Its token is made only on request. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { load } from '../../lib/load.svelte';
  import Await from '../../ui/Await.svelte';
  import Command from '../../ui/Command.svelte';
  import Dialog from '../../ui/Dialog.svelte';

  let isOpen = $state(false);
  const join = load((signal) =>
    isOpen ? api.post<{ command: string }>('/console/api/join', {}, { signal }) : undefined,
  );
</script>

{#if can('*', '*/*/*')}<button
    type="button"
    class="primary"
    data-action
    onclick={() => (isOpen = true)}
  >
    Add a node
  </button>{/if}
{#if isOpen}
  <Dialog title="Add a node" onclose={() => (isOpen = false)}>
    <p>
      Install Fairlead on the machine, and run this there as root. The node then appears in the
      list.
    </p>
    <Await loaded={join}>
      {#snippet children({ command })}<Command {command} />{/snippet}
    </Await>
    <p class="muted">
      The command works for one machine, within an hour. Keep it secret until that machine has
      joined, and open this dialog again for the next one.
    </p>
  </Dialog>
{/if}
