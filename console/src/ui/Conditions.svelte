<script lang="ts">
  import type { Condition } from '../lib/api';
  import Age from './Age.svelte';

  const { conditions }: { conditions: Condition[] } = $props();
</script>

<div class="panel">
  <table>
    <thead><tr><th>Condition</th><th>Status</th><th class="number">Since</th></tr></thead>
    <tbody>
      {#each conditions as { type, status, reason, message, lastTransitionTime }, index (index)}
        <tr>
          <td class="condition" title={reason}>
            <span>{type}</span>
            <span class="muted">{[message, reason].find((text) => text && text !== type)}</span>
          </td>
          <td>{status}</td>
          <td class="number muted"><Age time={lastTransitionTime} /></td>
        </tr>
      {/each}
    </tbody>
  </table>
</div>

<style>
  td {
    vertical-align: top;
  }
  .condition {
    width: 100%;
    overflow-wrap: anywhere;
  }
  span {
    display: inline-block;
  }
  span:first-child {
    margin-right: 8px;
  }
</style>
