<!-- @component Some of the doctor's findings. It is empty without any. -->
<script lang="ts">
  import { affectedBy, stateOf, type Finding, type Subject } from '../lib/findings';
  import { moment } from '../lib/format';
  import Age from './Age.svelte';
  import ObjectLink from './ObjectLink.svelte';
  import Prose from './Prose.svelte';
  import Status from './Status.svelte';

  /** The first `folded` are shown until the user asks for all. */
  const { findings, folded = 5 }: { findings: Finding[]; folded?: number } = $props();
  const AFFECTED_MAX = 6;
  const sorted = $derived(findings.toSorted((a, b) => Number(!!a.muted) - Number(!!b.muted)));
  let showsAll = $state(false);
</script>

{#snippet link(to: Subject, beside?: Subject)}
  <ObjectLink {to} />{#if to.namespace && to.namespace !== beside?.namespace}<span class="muted">
      &nbsp;in {to.namespace}
    </span>{/if}
{/snippet}

{#if findings.length > 0}
  <ul class="panel" aria-label="Findings">
    {#each showsAll ? sorted : sorted.slice(0, folded) as finding, index (index)}
      {const { check, subject, message, remedy, evidence, changes, muted } = $derived(finding)}
      {const affects = $derived(affectedBy(finding))}
      <li class={stateOf(finding)}>
        <div class="row">
          <strong><Status state={stateOf(finding)} label={check} /></strong>
          <span class="link">{@render link(subject)}</span>
          {#if muted}<span class="tag">muted</span>{/if}
          <span class="spacer"></span>
          <span class="muted">for <Age time={finding.since} /></span>
        </div>
        <p><Prose text={message} /></p>
        <dl class="facts">
          {#if evidence?.length}
            <dt>Evidence</dt>
            <dd>
              {#each evidence as text, index (index)}<div><Prose {text} /></div>{/each}
            </dd>
          {/if}
          {#if affects.length > 0}
            <dt>Affects</dt>
            <dd class="row affected">
              {#each affects.slice(0, AFFECTED_MAX) as one, index (index)}<span>
                  {@render link(one, subject)}
                </span>{/each}
              {#if affects.length > AFFECTED_MAX}<span class="muted">
                  and {affects.length - AFFECTED_MAX} more
                </span>{/if}
            </dd>
          {/if}
          {#if changes?.length}
            <dt>Changed</dt>
            <dd>
              {#each changes as change, index (index)}
                <div>
                  {@render link(change.subject, subject)}: <Prose text={change.what} />
                  <span class="muted">
                    <Age time={change.at} /> ago{change.by && `, by ${change.by}`}
                  </span>
                </div>
              {/each}
            </dd>
          {/if}
          {#if muted}
            <dt>Muted</dt>
            <dd>
              {muted.reason}
              <span class="muted">
                {muted.by && `by ${muted.by}`}
                {muted.until && `until ${moment(Date.parse(muted.until) / 1000)}`}
              </span>
            </dd>
          {/if}
          {#if remedy}
            <dt>To do</dt>
            <dd><Prose text={remedy} commands /></dd>
          {/if}
        </dl>
      </li>
    {/each}
    {#if findings.length > folded}
      <li>
        <button class="quiet" onclick={() => (showsAll = !showsAll)}>
          {showsAll ? 'Show fewer' : `Show all ${findings.length}`}
        </button>
      </li>
    {/if}
  </ul>
{/if}

<style>
  ul {
    margin: 0;
    padding: 0;
    list-style: none;
  }
  li {
    padding: 10px 12px;
    overflow-wrap: anywhere;
  }
  li + li {
    border-top: 1px solid var(--border);
  }
  li.warning {
    box-shadow: inset 3px 0 var(--warning);
  }
  li.failing {
    box-shadow: inset 3px 0 var(--failing);
  }
  p,
  dl {
    margin-top: 4px;
    padding-left: 15px;
  }
  dl {
    grid-template-columns: 60px minmax(0, 1fr);
    align-items: baseline;
    gap: 2px 12px;
  }
  .affected {
    gap: 0 12px;
  }
  .affected :global(a) {
    display: inline-block;
    line-height: 24px;
  }
  li > .row {
    row-gap: 0;
  }
  @media (width < 760px) {
    p,
    dl {
      padding-left: 0;
    }
    dl {
      display: block;
    }
  }
  strong {
    font-weight: 500;
  }
</style>
