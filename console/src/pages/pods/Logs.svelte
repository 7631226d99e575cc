<!-- @component The logs of a pod or of all a workload's pods. The nodes search them, also those of deleted pods. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import { asFailure, download, request } from '../../lib/api';
  import { count } from '../../lib/format';
  import { isPassing } from '../../lib/live/list';
  import { LogBuffer } from '../../lib/logs/buffer';
  import { LEVELS } from '../../lib/logs/level';
  import { read, type Reading, type Server } from '../../lib/logs/reader';
  import { literal, wordsOf, type Search } from '../../lib/logs/search';
  import type { Run } from '../../lib/pods/pod';
  import { commandLine } from '../../lib/resource';
  import { router } from '../../lib/router.svelte';
  import Command from '../../ui/Command.svelte';
  import Empty from '../../ui/Empty.svelte';
  import Failure from '../../ui/Failure.svelte';
  import Loading from '../../ui/Loading.svelte';
  import LogRows from './LogRows.svelte';

  const TAIL_LINES = 2000;
  const TYPING_MS = 300;
  const RESUME_MS = 1000;
  const SINCE = { '': 'Any time', '5m': 'Last 5 minutes', '1h': 'Last hour', '24h': 'Last day' };
  const LEAST = {
    debug: 'Debug and above',
    info: 'Info and above',
    warning: 'Warnings and errors',
    error: 'Errors',
  };
  const PHASES = {
    searching: 'Searching…',
    following: 'Following',
    resuming: 'Reconnecting…',
    ended: 'Not following',
    failed: 'Stopped',
  };
  const server: Server = {
    open: (path, signal) => request('GET', path, { signal }),
    isPassing: (error) => isPassing(asFailure(error)),
    pause: () => new Promise((resolve) => setTimeout(resolve, RESUME_MS)),
  };

  interface Props {
    namespace: string;
    plural: string;
    name: string;
    containers: string[];
    previous?: Run[];
  }
  const { namespace, plural, name, containers, previous = [] }: Props = $props();

  const query = $derived(router.query);
  const lastRun = $derived(
    previous.find((run) => !query.container || run.container === query.container),
  );
  const run = $derived(query.previous ? lastRun : undefined);
  const search = $derived.by((): Search => {
    const { q = '', regex, container, since, until = run?.until, stopped } = query;
    return {
      namespace,
      plural,
      name,
      until,
      container: run?.container ?? container,
      grep: regex ? q : literal(q),
      ignoreCase: !regex && q !== '',
      since: run?.since ?? since,
      tail: TAIL_LINES,
      follow: !until && !stopped,
    };
  });
  // A text, so that a change of the pod's status does not start the search again.
  const searched = $derived(JSON.stringify(search));
  /** An expression from the address could take the browser very long, so only plain text is marked. */
  const marked = $derived(query.q && !query.regex ? new RegExp(literal(query.q), 'gi') : undefined);

  let log = $state.raw<Reading & { buffer: LogBuffer }>({
    phase: 'searching',
    hasEarlier: false,
    buffer: new LogBuffer(),
  });
  let attempts = $state(0);
  let typing: ReturnType<typeof setTimeout> | undefined;
  const firstTime = $derived(log.buffer.entries.find((entry) => entry.line)?.line?.time);
  const isEmpty = $derived(log.buffer.entries.length === 0);
  const least = $derived(LEVELS.find((level) => level === query.level));
  const rows = $derived(log.buffer.rows(least, !query.raw));
  const counts = $derived({ ...log.buffer.counts });
  const hasLevels = $derived(LEVELS.some((level) => counts[level] > 0));
  const atLeast = (index: number) =>
    LEVELS.slice(index).reduce((sum, level) => sum + counts[level], 0);

  $effect(() => {
    void attempts;
    const wanted = JSON.parse(searched) as Search;
    const [buffer, stop] = [new LogBuffer(), new AbortController()];
    let frame = 0;
    log = { phase: 'searching', hasEarlier: false, buffer };
    const changed = (reading: Reading) => {
      cancelAnimationFrame(frame);
      frame = requestAnimationFrame(() => (log = { ...reading, buffer }));
    };
    untrack(() => void read(server, wanted, buffer, stop.signal, changed));
    return () => {
      stop.abort();
      cancelAnimationFrame(frame);
    };
  });
  $effect(() => () => clearTimeout(typing));

  function type(q: string) {
    clearTimeout(typing);
    typing = setTimeout(() => router.set({ q, until: '' }), TYPING_MS);
  }

  function toggle(parameter: string) {
    router.set({ [parameter]: query[parameter] ? '' : '1', until: '' });
  }
</script>

<div class="stack">
  <div class="row">
    <input
      type="search"
      placeholder="Search"
      aria-label="Search the logs"
      aria-keyshortcuts="/"
      maxlength="500"
      value={query.q ?? ''}
      oninput={(event) => type(event.currentTarget.value)}
    />
    <button class="quiet" aria-pressed={!!query.regex} onclick={() => toggle('regex')}>
      Regex
    </button>
    {#if containers.length > 1 || query.container}
      <select
        aria-label="Container"
        value={search.container ?? ''}
        onchange={(event) => router.set({ container: event.currentTarget.value, previous: '' })}
      >
        <option value="">All containers</option>
        {#each new Set([...containers, search.container ?? []].flat()) as one (one)}<option
            value={one}
          >
            {one}
          </option>{/each}
      </select>
    {/if}
    {#if !run}
      <select
        aria-label="Time"
        value={query.since ?? ''}
        onchange={(event) => router.set({ since: event.currentTarget.value, until: '' })}
      >
        {#each Object.entries(SINCE) as [value, label] (value)}<option {value}>
            {label}
          </option>{/each}
      </select>
    {/if}
    {#if hasLevels || least}
      <select
        aria-label="Level"
        value={least ?? ''}
        onchange={(event) => router.set({ level: event.currentTarget.value })}
      >
        <option value="">All levels</option>
        {#each LEVELS as level, index (level)}<option value={level}>
            {LEAST[level]} ({count(atLeast(index))})
          </option>{/each}
      </select>
    {/if}
    {#if lastRun}<button class="quiet" aria-pressed={!!run} onclick={() => toggle('previous')}>
        Previous run
      </button>{/if}
    <button
      class="quiet"
      aria-pressed={search.follow}
      onclick={() => router.set({ stopped: search.follow ? '1' : '', until: '', previous: '' })}
    >
      Follow
    </button>
    <button
      class="quiet"
      aria-pressed={!query.nowrap}
      onclick={() => router.set({ nowrap: query.nowrap ? '' : '1' })}
    >
      Wrap
    </button>
    {#if counts.json > 0}
      <button
        class="quiet"
        aria-pressed={!query.raw}
        onclick={() => router.set({ raw: query.raw ? '' : '1' })}
      >
        JSON
      </button>
    {/if}
    <span class="spacer"></span>
    <span class="muted" role="status">{PHASES[log.phase]}</span>
    <button
      disabled={isEmpty}
      onclick={() => download(`${name}.log`, new Blob([log.buffer.text()]))}
    >
      Save
    </button>
  </div>
  {#if log.phase === 'failed'}
    <Failure failure={asFailure(log.error)} />
    <div><button onclick={() => attempts++}>Try again</button></div>
  {/if}
  {#if log.buffer.skippedLines > 0 || log.hasEarlier || query.until}
    <p class="muted">
      {#if query.until}These lines are from before {query.until}.
        <a href={router.with({ until: '' })}>Show the latest</a>.{/if}
      {#if log.buffer.skippedLines > 0}
        {count(log.buffer.skippedLines)} older lines no longer fit in this view.
      {:else if log.hasEarlier}
        The view begins with the last {count(TAIL_LINES)} lines.
      {/if}
      {#if log.buffer.skippedLines > 0 || log.hasEarlier}<a
          href={router.with({ until: firstTime })}
        >
          Show earlier lines
        </a>.{/if}
    </p>
  {/if}
  {#if rows.length > 0}
    <LogRows
      {rows}
      wraps={!query.nowrap}
      laysOutJson={!query.raw}
      showsLevel={hasLevels}
      {marked}
      showsPod={plural !== 'pods'}
      showsContainer={!search.container && containers.length !== 1}
      workload={name}
      {namespace}
    />
  {:else if !isEmpty}
    <div class="panel">
      <Empty title="No line has this level">It filters the lines that this view has read.</Empty>
    </div>
  {:else if log.phase === 'searching' || log.phase === 'resuming'}
    <div class="panel"><Loading /></div>
  {:else if log.phase !== 'failed'}
    <div class="panel">
      <Empty title={search.grep ? 'No line matches' : 'No lines'}>
        {search.follow
          ? 'New lines appear here as they are written.'
          : 'Choose a longer time, or follow the log.'}
      </Empty>
    </div>
  {/if}
  <Command command={commandLine(...wordsOf(search))} />
</div>

<style>
  input {
    flex: 1 1 120px;
    max-width: 240px;
  }
  [aria-label='Level'] {
    width: 130px;
  }
</style>
