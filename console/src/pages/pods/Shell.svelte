<!-- @component A terminal in a container. Its output stays on the screen after the session has ended. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { load } from '../../lib/load.svelte';
  import { SHELL, explained, type Ending, type Exec } from '../../lib/pods/exec';
  import { kubectl } from '../../lib/resource';
  import { router } from '../../lib/router.svelte';
  import Await from '../../ui/Await.svelte';
  import Command from '../../ui/Command.svelte';
  import Empty from '../../ui/Empty.svelte';

  /** `containers` are the running ones. */
  const { namespace, pod, containers }: { namespace: string; pod: string; containers: string[] } =
    $props();
  const library = load(() => import('./terminal'));
  /** Never in the address, where a link could choose it. */
  let program = $state('');
  let isForScreenReader = $state(false);
  let exec = $state.raw<Exec>();
  let phase = $state.raw<'connecting' | 'open' | Ending>('connecting');
  const container = $derived(
    containers.find((one) => one === router.query.container) ?? containers[0],
  );

  $effect(() => {
    if (container && (exec?.pod !== pod || exec.namespace !== namespace)) untrack(connect);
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
    connect();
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

{#if exec}
  <div class="stack">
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
      <label class="row muted"
        ><input type="checkbox" bind:checked={isForScreenReader} /> Screen reader</label
      >
      <span class="spacer"></span>
      <span class="muted" role="status">
        {#if phase === 'connecting'}Connecting…{:else if phase === 'open'}Connected. Shift+Tab
          leaves the terminal.{/if}
      </span>
    </form>
    {#if typeof phase === 'object'}
      <p class={['notice', { warning: phase.type !== 'exited' }]} role="alert">
        {explained(phase)}
        {#if phase.type === 'failed'}If the image has no shell, name another program, or use kubectl
          debug.{/if}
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
    <Empty title="No container runs"
      >The shell opens when one has started. The overview says what the pod waits for.</Empty
    >
  </div>
{/if}

<style>
  .panel {
    padding: 8px;
    overflow: hidden;
  }
  .screen {
    height: max(280px, 100dvh - 320px);
  }
  .screen :global(.xterm .xterm-viewport) {
    background: var(--bg);
  }
</style>
