<script lang="ts">
  const { href }: { href: string } = $props();
</script>

<p class="muted">Nodes keep <a {href}>the logs of deleted pods</a>, by default for a day.</p>
