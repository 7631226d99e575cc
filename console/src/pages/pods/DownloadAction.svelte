<script lang="ts">
  import { download } from '../../lib/api';
  import { bytes } from '../../lib/format';
  import { collect, commandFor, fileName } from '../../lib/pods/download';
  import { socketFor } from '../../lib/pods/exec';
  import { commandLine, kubectl } from '../../lib/resource';
  import Action from '../../ui/Action.svelte';

  interface Props {
    namespace: string;
    pod: string;
    containers: string[];
    allowed: boolean;
  }
  const { namespace, pod, containers, allowed }: Props = $props();
  let container = $state('');
  let path = $state('');
  let received = $state(0);
  const shown = $derived(path || 'PATH');

  function reset() {
    container = containers[0] ?? '';
    received = 0;
  }

  async function run(signal: AbortSignal) {
    const name = fileName(path);
    const socket = socketFor({ namespace, pod, container, command: commandFor(path), tty: false });
    download(name, await collect(socket, signal, (size) => (received = size)));
  }
</script>

<Action
  label="Download a file"
  title="Download a file from {pod}"
  {allowed}
  onopen={reset}
  {run}
  command="{kubectl(
    namespace,
    'exec',
    pod,
    '-c',
    container,
    '--',
    ...commandFor(shown),
  )} > {commandLine(fileName(shown))}"
>
  <label class="field">
    Path <input
      class="mono"
      required
      placeholder="/var/log/app.log"
      spellcheck="false"
      bind:value={path}
    />
  </label>
  {#if containers.length > 1}
    <label class="field">
      Container <select bind:value={container}>
        {#each containers as one (one)}<option>{one}</option>{/each}
      </select>
    </label>
  {/if}
  <p class="muted">{received > 0 ? `${bytes(received)} received.` : 'The image must have cat.'}</p>
</Action>
