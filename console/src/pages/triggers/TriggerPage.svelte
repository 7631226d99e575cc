<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { api } from '../../lib/api';
  import { watchOne } from '../../lib/load.svelte';
  import { apiPath, kubectl } from '../../lib/resource';
  import { href, hrefOf } from '../../lib/router.svelte';
  import { TRIGGERS } from '../../lib/routes';
  import Action from '../../ui/Action.svelte';
  import Copy from '../../ui/Copy.svelte';
  import DeleteAction from '../../ui/DeleteAction.svelte';
  import Events from '../../ui/Events.svelte';
  import Found from '../../ui/Found.svelte';
  import ObjectYaml from '../../ui/ObjectYaml.svelte';
  import Page from '../../ui/Page.svelte';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';
  import Tabs from '../../ui/Tabs.svelte';
  import Runs from './Runs.svelte';
  import { VALUES, actionsOf, causes, manualRun, type Trigger, type Values } from './trigger';

  const { namespace, name }: { namespace: string; name: string } = $props();
  const target = $derived({ resource: TRIGGERS, namespace, name });
  const watched = watchOne<Trigger>(() => target);
  const isSuspended = $derived(watched.row?.object?.spec?.suspend ?? false);
  const address = $derived(`${location.origin}/hooks/${namespace}/${name}`);
  const toggle = $derived({
    verb: isSuspended ? 'Resume' : 'Suspend',
    patch: { spec: { suspend: !isSuspended } },
  });
  let values = $state<Values>({});
  const manual = $derived(manualRun(namespace, name, values));
  /** A request that is repeated after a lost response has the same id, and runs once. */
  let id = '';

  function prepare() {
    values = {};
    id = `console-${crypto.getRandomValues(new Uint32Array(2)).join('-')}`;
  }
</script>

<Page title={name} trail={[{ label: 'Triggers', href: href('/triggers') }, { label: namespace }]}>
  {#snippet status()}{#if watched.row}<Status
        state={watched.row.state}
        label={watched.row.reason}
      />{/if}{/snippet}
  {#snippet actions()}
    {#if watched.row}
      <Action
        label="Run"
        title="Run {name}"
        primary
        command={manual.command}
        done="Queued a run of {name}"
        onopen={prepare}
        allowed={!isSuspended && can('create', `${TRIGGERS}/run`, namespace, name)}
        run={() =>
          api.post(`/fairlead/v1/namespaces/${namespace}/triggers/${name}/run`, {
            ...manual.body,
            id,
          })}
      >
        <p>
          All values are optional. Jobs get them in their environment. A digest, tag or commit also
          chooses the image to set.
        </p>
        {#each VALUES as key (key)}
          <label class="field">
            <span class="key">{key}</span><input
              class="mono"
              spellcheck="false"
              bind:value={values[key]}
            />
          </label>
        {/each}
      </Action>
      <Action
        label={toggle.verb}
        title="{toggle.verb} {name}"
        allowed={can('patch', TRIGGERS, namespace, name)}
        done="{isSuspended ? 'Resumed' : 'Suspended'} {name}"
        command={kubectl(
          namespace,
          'patch',
          'trigger',
          name,
          '--type',
          'merge',
          '-p',
          JSON.stringify(toggle.patch),
        )}
        run={() => api.patch(apiPath(TRIGGERS, namespace, name), toggle.patch)}
      >
        <p>A suspended Trigger refuses new runs, does not poll, and holds its queue.</p>
      </Action>
      <DeleteAction target={watched.row} then={href('/triggers')} />
    {/if}
  {/snippet}
  <Found list={watched.list}>
    {#snippet children({ spec, status }, row)}
      {#if row.error}<p class="notice {row.state === 'failing' ? 'failing' : 'warning'}">
          {row.error}
        </p>{/if}
      <Tabs
        tabs={[
          { id: 'overview', label: 'Overview' },
          { id: 'events', label: 'Events' },
          { id: 'yaml', label: 'YAML' },
        ]}
      >
        {#snippet children(tab)}
          {#if tab === 'overview'}
            <dl class="facts panel padded">
              <dt>Causes</dt>
              <dd>
                {#each causes(spec) as cause (cause)}<p>{cause}</p>{/each}
              </dd>
              {#if spec?.webhook}
                {const { secret } = $derived(spec.webhook)}
                <dt>Webhook</dt>
                <dd class="row">
                  <code>{address}</code><Copy text={address} label="the webhook's address" />
                </dd>
                <dt>Its secret</dt>
                <dd>
                  <p>
                    The key <code>{secret.key}</code> of
                    <a href={hrefOf({ resource: 'v1/secrets', namespace, name: secret.name })}>
                      Secret {secret.name}
                    </a>
                  </p>
                </dd>
              {/if}
              {#if status?.polledTag}<dt>Polled tag</dt>
                <dd>{status.polledTag}</dd>{/if}
              <dt>Actions</dt>
              <dd>
                {#each actionsOf(spec) as action, index (index)}<p>{index + 1}. {action}</p>{/each}
              </dd>
              <dt>Service account</dt>
              <dd>{spec?.serviceAccountName}</dd>
            </dl>
            <Section title="Runs"><Runs runs={status?.runs ?? []} {namespace} /></Section>
          {:else if tab === 'events'}<Events of={{ kind: 'Trigger', namespace, name }} />
          {:else}<ObjectYaml {target} />{/if}
        {/snippet}
      </Tabs>
    {/snippet}
  </Found>
</Page>

<style>
  .key {
    text-transform: capitalize;
  }
  dl {
    align-items: baseline;
  }
</style>
