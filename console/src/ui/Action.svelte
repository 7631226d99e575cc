<!-- @component A button whose dialog shows the fields and the kubectl command, and then runs the action. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { asFailure, type ApiError } from '../lib/api';
  import { toast } from '../lib/toast.svelte';
  import Command from './Command.svelte';
  import Dialog from './Dialog.svelte';

  interface Props {
    label: string;
    title: string;
    command: string;
    /** The result of `can`. Without the right there is no button. */
    allowed: boolean;
    /** The dialog stays open until it ends, and shows its error. Closing the dialog aborts the signal. */
    run: (signal: AbortSignal) => Promise<unknown>;
    /** The confirmation afterwards. */
    done?: string;
    danger?: boolean;
    primary?: boolean;
    onopen?: () => void;
    children?: Snippet;
  }
  const { label, title, command, allowed, run, done, danger, primary, onopen, children }: Props =
    $props();
  let isOpen = $state(false);
  let running = $state.raw<AbortController>();
  let failure = $state.raw<ApiError>();

  function open() {
    failure = undefined;
    onopen?.();
    isOpen = true;
  }

  function close() {
    running?.abort();
    running = undefined;
    isOpen = false;
  }

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    if (running) return;
    const { signal } = (running = new AbortController());
    // The action may remove the object that the text comes from.
    const confirmation = done;
    failure = undefined;
    try {
      await run(signal);
      if (signal.aborted) return;
      if (confirmation) toast(confirmation);
      isOpen = false;
    } catch (error) {
      if (signal.aborted) return;
      failure = asFailure(error);
    }
    running = undefined;
  }
</script>

{#if allowed}
  <button type="button" class={{ primary }} data-action onclick={open}>{label}</button>
{/if}
{#if isOpen}
  <Dialog {title} onclose={close}>
    <form class="stack" onsubmit={submit}>
      {@render children?.()}
      <Command {command} />
      {#if failure}<p class="notice failing" role="alert">{failure.message}</p>{/if}
      <div class="row buttons">
        <span class="spacer"></span>
        <button type="button" data-focus={danger || undefined} onclick={close}>Cancel</button>
        <button class={danger ? 'danger' : 'primary'} data-focus disabled={!!running}>
          {label}
        </button>
      </div>
    </form>
  </Dialog>
{/if}
