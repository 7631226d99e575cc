<!-- @component The frame of every page: title, trail, state and actions. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  interface Props {
    title: string;
    /** The pages above this one. */
    trail?: { label: string; href?: string }[];
    status?: Snippet;
    actions?: Snippet;
    children: Snippet;
  }
  const { title, trail = [], status, actions, children }: Props = $props();
</script>

<svelte:head><title>{title} · Fairlead</title></svelte:head>

<div class="page stack">
  <div>
    {#if trail.length > 0}
      <nav class="row muted" aria-label="Trail">
        {#each trail as step, index (index)}
          {#if index > 0}<span aria-hidden="true">/</span>{/if}
          {#if step.href}<a href={step.href}>{step.label}</a>{:else}{step.label}{/if}
        {/each}
      </nav>
    {/if}
    <div class="row title">
      <h1>{title}</h1>
      {@render status?.()}
      <span class="spacer"></span>
      <div class="row">{@render actions?.()}</div>
    </div>
  </div>
  {@render children()}
</div>

<style>
  .page {
    gap: 16px;
  }
  .title {
    min-height: 30px;
    column-gap: 12px;
  }
</style>
