<!-- @component The images in the agent's view, or else those in the node's status. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { bytes } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import { VIEWS, ask, type Replies } from '../../lib/views';
  import Empty from '../../ui/Empty.svelte';
  import type { Node } from './node';

  const { node }: { node: Node } = $props();
  const name = $derived(node.metadata.name);
  const view = load(
    (signal) => (can('get', VIEWS) ? ask(name, 'images', {}, signal) : undefined),
    15_000,
  );
  const images: Partial<Replies['images'][number]>[] = $derived(
    view.value ??
      (node.status?.images ?? []).map(({ names, sizeBytes }) => ({
        name: names?.at(-1),
        bytes: sizeBytes,
      })),
  );
</script>

<div class="panel">
  {#if images.length === 0}
    <Empty title="No images">The node pulls an image when a pod needs it.</Empty>
  {:else}
    <table>
      <thead>
        <tr>
          <th>Image</th>{#if view.value}<th>Origin</th><th>In use</th>{/if}<th class="number">
            Size
          </th>
        </tr>
      </thead>
      <tbody>
        {#each images as image, index (index)}
          <tr>
            <td class="mono name">{image.name}</td>
            {#if view.value}<td>{image.origin}</td><td>{image.inUse ? 'yes' : 'no'}</td>{/if}
            <td class="number">{image.bytes ? bytes(image.bytes) : ''}</td>
          </tr>
        {/each}
      </tbody>
    </table>
  {/if}
</div>

<style>
  .name {
    overflow-wrap: anywhere;
  }
  .number {
    white-space: nowrap;
  }
</style>
