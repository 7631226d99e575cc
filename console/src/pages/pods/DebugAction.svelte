<!-- @component Adds a debug container to a pod. `onadded` gets its name. -->
<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { DEBUG_CONTAINERS, debugContainer, reusable } from '../../lib/pods/debug';
  import { runningIn, type Pod } from '../../lib/pods/pod';
  import { apiPath, kubectl } from '../../lib/resource';
  import Action from '../../ui/Action.svelte';

  const IMAGE_ITEM = 'fairlead.debug-image';

  interface Props {
    pod: Pod;
    /** The container to look into. */
    container: string;
    primary: boolean;
    onadded: (name: string) => void;
  }
  const { pod, container, primary, onadded }: Props = $props();
  const { namespace, name } = $derived(pod.metadata);
  let typed = $state('');
  const image = $derived(typed.trim());
  const target = $derived(runningIn(pod).includes(container) ? container : undefined);

  async function run() {
    let added = reusable(pod, image, target);
    if (!added) {
      const one = debugContainer(pod, image, container, !!target);
      const patch = { spec: { ephemeralContainers: [one] } };
      await api.patch(apiPath(DEBUG_CONTAINERS, namespace, name), patch, 'strategic');
      added = one.name;
    }
    localStorage.setItem(IMAGE_ITEM, image);
    onadded(added);
  }
</script>

<Action
  label="Debug"
  title="Debug {container} in {name}"
  command={kubectl(
    namespace,
    'debug',
    '-it',
    name,
    '--image',
    image || 'IMAGE',
    ...(target ? ['--target', target] : []),
    '--',
    'sh',
  )}
  allowed={can('patch', DEBUG_CONTAINERS, namespace, name)}
  onopen={() => (typed = localStorage.getItem(IMAGE_ITEM) ?? '')}
  {primary}
  {run}
>
  <label class="field">
    An image with sh and your tools <input
      class="mono"
      required
      placeholder="busybox:1.37"
      spellcheck="false"
      bind:value={typed}
    />
  </label>
  <p>
    This adds a container to the pod, and opens a shell in it. It has the pod's network{#if target},
      and sees the processes of {target}, and its files below <code>/proc/1/root</code>{/if}. A
    pod's containers cannot be removed.
  </p>
</Action>
