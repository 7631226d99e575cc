<!-- @component The wait for a first response. -->
<script lang="ts"></script>

<p class="muted" role="status">Loading…</p>

<style>
  /* A quick response shows no flash of text. */
  p {
    padding: 28px 16px;
    text-align: center;
    animation: wait 300ms step-end;
  }
  @keyframes wait {
    from {
      visibility: hidden;
    }
    to {
      visibility: hidden;
    }
  }
</style>
