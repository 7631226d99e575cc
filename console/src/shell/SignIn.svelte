<!-- @component It stands in for any page while nobody is signed in, so the address survives a sign-in. -->
<script lang="ts">
  import { onMount } from 'svelte';
  import { KEY_ITEM, api, asFailure } from '../lib/api';
  import { load } from '../lib/load.svelte';
  import { href, router } from '../lib/router.svelte';
  import { session, type Proof } from '../lib/session.svelte';
  import Command from '../ui/Command.svelte';
  import { proofIn, type Departure } from './arrival';
  import { readSettings } from './settings';

  const DEPARTURE = 'fairlead.departure';
  const HOME = '/console/';
  const settings = load(readSettings);
  let token = $state('');
  let failure = $state('');
  let isBusy = $state(false);
  /** Anybody can send a browser to a link, so it needs a click. */
  let offer = $state.raw<{ link: string; username: string }>();

  const here = () => (router.path === '/sign-in' ? HOME : location.pathname + location.search);

  async function attempt(step: () => Promise<void>) {
    [failure, isBusy] = ['', true];
    await step().catch((error: unknown) => (failure = asFailure(error).message));
    isBusy = false;
  }

  async function enter(proof: Proof, next: string) {
    await session.signIn(proof);
    location.replace(next);
  }

  async function arrive() {
    if (router.path !== '/sign-in') return;
    const address = new URL(location.href);
    const departure = JSON.parse(sessionStorage.getItem(DEPARTURE) ?? 'null') as Departure | null;
    sessionStorage.removeItem(DEPARTURE);
    // The history must not keep a code.
    router.go(href('/sign-in'), { replace: true });
    const proof = proofIn(address, departure);
    if (!proof) return;
    offer = undefined;
    if ('link' in proof)
      offer = { link: proof.link, username: (await session.userOf(proof.link)).username };
    else await enter(proof, departure?.next ?? HOME);
  }

  async function accept() {
    const link = offer?.link;
    offer = undefined;
    if (link) await enter({ link }, HOME);
  }

  async function depart() {
    const { url, state, verifier } = await api.post<{
      url: string;
      state: string;
      verifier: string;
    }>('/console/api/oidc', {});
    sessionStorage.setItem(
      DEPARTURE,
      JSON.stringify({ state, verifier, next: here() } satisfies Departure),
    );
    location.assign(url);
  }

  function submit(event: SubmitEvent) {
    event.preventDefault();
    void attempt(() => enter({ token: token.trim() }, here()));
  }

  /** netctl's link opens another tab, whose session then holds for this one too. */
  function follow({ key, newValue }: StorageEvent) {
    if (key === KEY_ITEM && newValue) location.replace(here());
  }

  onMount(() => void attempt(arrive));
</script>

<svelte:head><title>Sign in · Fairlead</title></svelte:head>
<svelte:window onhashchange={() => attempt(arrive)} onstorage={follow} />

<main class="stack">
  <img src="/console/icon.svg" alt="" width="32" height="32" />
  <h1>Sign in to Fairlead</h1>
  {#if failure}
    <p class="notice failing" role="alert">{failure}</p>
  {:else if session.hasExpired}
    <p class="notice" role="status">
      Your session has ended. Sign in again to return to this page.
    </p>
  {/if}
  {#if offer}
    <p class="offer">
      This link signs you in as <strong>{offer.username}</strong>, and replaces any session of this
      browser. Continue only if you made the link.
    </p>
    <button class="primary" disabled={isBusy} onclick={() => attempt(accept)}>Use this link</button>
  {:else if settings.value?.oidc}
    <button class="primary" disabled={isBusy} onclick={() => attempt(depart)}>
      Continue with single sign-on
    </button>
  {/if}
  <div class="field">
    <p>Run this command, and open its link</p>
    <Command command="netctl console" />
  </div>
  <form class="stack" onsubmit={submit}>
    <label class="field">
      Or paste a token <input type="password" autocomplete="off" required bind:value={token} />
    </label>
    <button class={{ primary: !offer && !settings.value?.oidc }} disabled={isBusy}>Sign in</button>
  </form>
  {#if settings.value}<p class="muted">Version {settings.value.version}</p>{/if}
</main>

<style>
  main {
    gap: 20px;
    max-width: 380px;
    margin: 14dvh auto 0;
    padding: 20px;
  }
  .offer {
    overflow-wrap: anywhere;
  }
  input,
  button {
    min-height: 34px;
  }
</style>
