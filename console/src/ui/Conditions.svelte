<script lang="ts">
  import type { Condition } from '../lib/api';
  import Age from './Age.svelte';

  const { conditions }: { conditions: Condition[] } = $props();
</script>

<div class="panel">
  <table>
    <thead
      ><tr><th>Condition</th><th>Status</th><th>Reason</th><th class="number">Since</th></tr></thead
    >
    <tbody>
      {#each conditions as condition, index (index)}
        <tr>
          <td>{condition.type}</td>
          <td>{condition.status}</td>
          <td class="reason">{condition.reason} <span class="muted">{condition.message}</span></td>
          <td class="number muted"><Age time={condition.lastTransitionTime} /></td>
        </tr>
      {/each}
    </tbody>
  </table>
</div>

<style>
  .reason {
    overflow-wrap: anywhere;
  }
</style>
