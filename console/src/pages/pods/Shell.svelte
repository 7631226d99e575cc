<!-- @component A terminal in a container. Its output stays on the screen after the session has ended. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { can } from '../../lib/access.svelte';
  import { load } from '../../lib/load.svelte';
  import { DEBUG_CONTAINERS } from '../../lib/pods/debug';
  import { SHELL, explained, type Ending, type Exec } from '../../lib/pods/exec';
  import { containersOf, runningIn, stateOf, type Pod } from '../../lib/pods/pod';
  import { kubectl } from '../../lib/resource';
  import { router } from '../../lib/router.svelte';
  import Await from '../../ui/Await.svelte';
  import Command from '../../ui/Command.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Status from '../../ui/Status.svelte';
  import DebugAction from './DebugAction.svelte';

  const { object }: { object: Pod } = $props();
  const { namespace = '', name: pod } = $derived(object.metadata);
  const containers = $derived(runningIn(object));
  const library = load(() => import('./terminal'));
  /** Never in the address, where a link could choose it. */
  let program = $state('');
  let isForScreenReader = $state(false);
  let exec = $state.raw<Exec>();
  let phase = $state.raw<'connecting' | 'open' | Ending>('connecting');
  const container = $derived(
    containers.find((one) => one === router.query.container) ?? containers[0],
  );

  const all = $derived(containersOf(object));
  const chosen = $derived(all.find(({ name }) => name === router.query.container));
  /** A debug container that was asked for, and does not run. */
  const awaited = $derived(
    chosen?.role === 'debug' && chosen.name !== container ? chosen : undefined,
  );
  const hasFailed = $derived(typeof phase === 'object' && phase.type === 'failed');

  $effect(() => {
    const isOtherPod = exec?.pod !== pod || exec.namespace !== namespace;
    const isNewChoice = container === router.query.container && container !== exec?.container;
    if (container && !awaited && (isOtherPod || isNewChoice)) untrack(connect);
  });

  function connect() {
    if (!container) return;
    const command = program.trim() ? program.trim().split(/\s+/) : SHELL;
    exec = { namespace, pod, container, command, tty: true };
    phase = 'connecting';
  }

  function submit(event: SubmitEvent) {
    event.preventDefault();
    connect();
  }

  function choose(container: string) {
    router.set({ container });
  }

  function debugIn(container: string) {
    program = '';
    if (container === exec?.container) connect();
    choose(container);
  }

  function run(parent: HTMLElement) {
    const [wanted, open] = [exec, library.value?.openTerminal];
    if (!wanted || !open) return;
    const terminal = untrack(() =>
      open(parent, wanted, { open: () => (phase = 'open'), end: (ending) => (phase = ending) }),
    );
    $effect(() => terminal.style(isForScreenReader));
    return terminal.close;
  }
</script>

{#snippet debug(primary: boolean)}
  {const current = $derived(chosen ?? all.find(({ name }) => name === container))}
  {const name = $derived(current?.role === 'debug' ? current.targetContainerName : current?.name)}
  {#if object.spec?.nodeName && !['Succeeded', 'Failed'].includes(object.status?.phase ?? '')}
    <DebugAction pod={object} container={name ?? all[0]?.name ?? ''} {primary} onadded={debugIn} />
  {/if}
{/snippet}

{#if awaited}
  {const { waiting, terminated } = $derived(awaited.status?.state ?? {})}
  <p class="notice" role="status">
    The shell opens when {awaited.name} runs {awaited.image}. <Status {...stateOf(awaited)} />
    {waiting?.message ?? terminated?.message}
  </p>
{/if}
{#if exec}
  <div class="stack">
    <div class="row">
      <form class="row" onsubmit={submit}>
        {#if containers.length > 1}
          <select
            aria-label="Container"
            value={container}
            onchange={(event) => choose(event.currentTarget.value)}
          >
            {#each containers as one (one)}<option value={one}>{one}</option>{/each}
          </select>
        {/if}
        <input
          class="mono"
          aria-label="Program"
          placeholder="bash or sh"
          spellcheck="false"
          bind:value={program}
        />
        <button disabled={!container}>New session</button>
      </form>
      {@render debug(hasFailed)}
      <label class="row muted">
        <input type="checkbox" bind:checked={isForScreenReader} /> Screen reader
      </label>
      <span class="spacer"></span>
      <span class="muted" role="status">
        {#if phase === 'connecting'}Connecting…{:else if phase === 'open'}Connected. Shift+Tab
          leaves the terminal.{/if}
      </span>
    </div>
    {#if typeof phase === 'object' && !awaited}
      <p class={['notice', { warning: phase.type !== 'exited' }]} role="alert">
        {explained(phase)}
        {#if hasFailed && can('patch', DEBUG_CONTAINERS, namespace, pod)}
          <br />If the image has no shell, <em>Debug</em> adds a container that has one.
        {:else if hasFailed}
          <br />If the image has no shell, name another program. A debug container needs the right
          to patch pods/ephemeralcontainers.
        {/if}
      </p>
    {/if}
    <div class="panel">
      <Await loaded={library}><div class="screen" {@attach run}></div></Await>
    </div>
    <Command
      command={kubectl(
        namespace,
        'exec',
        '-it',
        pod,
        '-c',
        exec.container,
        '--',
        ...(exec.command === SHELL ? ['sh'] : exec.command),
      )}
    />
  </div>
{:else}
  <div class="panel">
    <Empty title="No container runs">
      The shell opens when one has started. The overview says what the pod waits for.
    </Empty>
    <div class="offer">{@render debug(false)}</div>
  </div>
{/if}

<style>
  .panel {
    padding: 8px;
    overflow: hidden;
  }
  .offer {
    text-align: center;
  }
  .screen {
    height: max(280px, 100dvh - 320px);
  }
  .screen :global(.xterm .xterm-viewport) {
    background: var(--bg);
  }
</style>
