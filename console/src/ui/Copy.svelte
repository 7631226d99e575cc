<script lang="ts">
  const { text, label }: { text: string; label: string } = $props();
  let outcome = $state('');

  async function copy() {
    outcome = await navigator.clipboard.writeText(text).then(
      () => 'Copied',
      () => 'Not allowed',
    );
    setTimeout(() => (outcome = ''), 2000);
  }
</script>

<button type="button" class="quiet" aria-live="polite" onclick={copy}>
  {outcome || 'Copy'}<span class="visually-hidden">{label}</span>
</button>
