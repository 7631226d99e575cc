<script lang="ts">
  import { needsPerson } from '../../lib/findings';
  import { pollFindings } from '../../lib/findings/poll.svelte';
  import { commandLine } from '../../lib/resource';
  import { scope } from '../../lib/router.svelte';
  import Await from '../../ui/Await.svelte';
  import Findings from '../../ui/Findings.svelte';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';

  const { loaded } = pollFindings(() => scope.namespace);
</script>

<Section title="Health">
  {#snippet actions()}<code class="muted">
      {commandLine('netctl', 'doctor', ...scope.namespaces.flatMap((name) => ['-n', name]))}
    </code>{/snippet}
  <Await {loaded}>
    {#snippet children(findings)}
      {#if !findings.some(needsPerson)}
        {const isMuted = $derived(findings.some(({ muted }) => muted))}
        <p class="panel padded">
          <Status
            state="ok"
            label={isMuted ? 'Only muted faults remain' : 'The doctor finds no lasting fault'}
          />
        </p>
      {/if}
      <Findings {findings} />
    {/snippet}
  </Await>
</Section>
