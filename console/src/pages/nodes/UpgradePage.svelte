<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { watchOne } from '../../lib/load.svelte';
  import { apiPath, commandLine } from '../../lib/resource';
  import { href, hrefOf } from '../../lib/router.svelte';
  import { UPGRADES, listPath } from '../../lib/routes';
  import Action from '../../ui/Action.svelte';
  import Age from '../../ui/Age.svelte';
  import DeleteAction from '../../ui/DeleteAction.svelte';
  import Events from '../../ui/Events.svelte';
  import Found from '../../ui/Found.svelte';
  import ObjectYaml from '../../ui/ObjectYaml.svelte';
  import Page from '../../ui/Page.svelte';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';
  import Tabs from '../../ui/Tabs.svelte';
  import { NODES } from './node';
  import { goalOf, progressOf, stateOf, type Upgrade } from './upgrade';

  const { name }: { name: string } = $props();
  const target = $derived({ resource: UPGRADES, name });
  const watched = watchOne<Upgrade>(() => target);
  const row = $derived(watched.row);
  const list = $derived(href(listPath(UPGRADES)));
  const verb = $derived(row?.object?.spec?.paused ? 'Resume' : 'Pause');
</script>

<Page title={name} trail={[{ label: 'Upgrades', href: list }]}>
  {#snippet status()}{#if row}<Status state={row.state} label={row.reason} />{/if}{/snippet}
  {#snippet actions()}
    {#if row?.state === 'progressing' || row?.state === 'paused'}
      <Action
        label={verb}
        title="{verb} {name}"
        command={commandLine('netctl', 'upgrade', `--${verb.toLowerCase()}`)}
        allowed={can('patch', UPGRADES, undefined, name)}
        done="{verb}d {name}"
        run={() =>
          api.patch(apiPath(UPGRADES, undefined, name), { spec: { paused: verb === 'Pause' } })}
      >
        <p>
          {verb === 'Pause'
            ? 'A machine finishes an installation or a reboot that it has begun.'
            : 'The next machine takes its turn.'}
        </p>
      </Action>
    {/if}
    {#if row}<DeleteAction target={{ ...target, kind: 'Upgrade' }} then={list} />{/if}
  {/snippet}
  <Found list={watched.list}>
    {#snippet children(upgrade, { error, waiting })}
      {const { startTime, completionTime, backup, machines = [] } = $derived(upgrade.status ?? {})}
      {const { window } = $derived(upgrade.spec ?? {})}
      {const progress = $derived(progressOf(upgrade))}
      {#if error}<p class="notice failing">{error}</p>{/if}
      {#if waiting}<p class="notice" role="status">{waiting}</p>{/if}
      <Tabs
        tabs={[
          { id: 'overview', label: 'Overview' },
          can('watch', 'v1/events', 'default') && { id: 'events', label: 'Events' },
          { id: 'yaml', label: 'YAML' },
        ]}
      >
        {#snippet children(tab)}
          {#if tab === 'yaml'}<ObjectYaml {target} />
          {:else if tab === 'events'}<Events of={{ kind: 'Upgrade', name }} />
          {:else}
            <dl class="facts panel padded">
              <dt>Goal</dt>
              <dd>It {goalOf(upgrade)}.</dd>
              {#if machines.length > 0}<dt>Done</dt>
                <dd>
                  {progress.used} of {progress.total} machines<progress
                    aria-label="Machines that are done"
                    max={progress.total}
                    value={progress.used}
                  ></progress>
                </dd>{/if}
              {#if window}<dt>Window</dt>
                <dd>
                  {window.days?.join(', ')}
                  {window.start} to {window.end}, {window.timeZone ?? 'UTC'}
                </dd>{/if}
              {#if startTime}<dt>Began</dt>
                <dd><Age time={startTime} /> ago</dd>{/if}
              {#if completionTime}<dt>Ended</dt>
                <dd><Age time={completionTime} /> ago</dd>{/if}
              {#if backup}<dt>Backup</dt>
                <dd>{backup}</dd>{/if}
            </dl>
            {#if machines.length > 0}
              <Section title="Machines, in their order">
                <div class="panel">
                  <table>
                    <thead>
                      <tr><th>Machine</th><th>Step</th><th class="number">Since</th></tr>
                    </thead>
                    <tbody>
                      {#each machines as machine (machine.name)}
                        {const about = $derived([
                          machine.member && 'member',
                          machine.isNode && 'node',
                          machine.fromVersion && `from ${machine.fromVersion}`,
                        ])}
                        <tr>
                          <td>
                            {#if machine.isNode && can('watch', NODES)}
                              <a href={hrefOf({ resource: NODES, name: machine.name })}>
                                {machine.name}
                              </a>
                            {:else}{machine.name}{/if}
                            <p class="muted">{about.filter(Boolean).join(', ')}</p>
                          </td>
                          <td class="step">
                            <Status {...stateOf(machine)} />
                            {#if machine.message}<p>{machine.message}</p>{/if}
                            {#if machine.downPods?.length}
                              <p class="muted">
                                Down during its reboot: {machine.downPods.join('; ')}
                              </p>
                            {/if}
                          </td>
                          <td class="number muted"><Age time={machine.since} /></td>
                        </tr>
                      {/each}
                    </tbody>
                  </table>
                </div>
              </Section>
            {/if}
          {/if}
        {/snippet}
      </Tabs>
    {/snippet}
  </Found>
</Page>

<style>
  td {
    vertical-align: top;
  }
  .step {
    width: 50%;
    overflow-wrap: anywhere;
  }
</style>
