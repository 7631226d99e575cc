<script lang="ts">
  import { tick } from 'svelte';
  import { allowed, can } from '../../lib/access.svelte';
  import { api, asFailure, type ApiError } from '../../lib/api';
  import { load } from '../../lib/load.svelte';
  import { apiPath } from '../../lib/resource';
  import { href, hrefOf, router, scope } from '../../lib/router.svelte';
  import { namespaceIn } from '../../lib/routes';
  import { toast } from '../../lib/toast.svelte';
  import { createAll } from '../../lib/workloads/create';
  import { RESOURCES, blank, problemsOf, type Manifest } from '../../lib/workloads/form';
  import { objectsOf } from '../../lib/workloads/objects';
  import { keepDraft } from '../../lib/yaml/draft';
  import Await from '../../ui/Await.svelte';
  import Command from '../../ui/Command.svelte';
  import Page from '../../ui/Page.svelte';
  import Section from '../../ui/Section.svelte';
  import DeployFields from './DeployFields.svelte';

  const TYPING_MS = 300;
  const yaml = load(() => import('../../lib/yaml/text'));
  const usual = $derived(scope.namespace || 'default');
  let form = $state(blank(scope.namespace || 'default'));
  /** The form's namespace once the typing has paused, because each one costs reviews of the user's rights. */
  let namespace = $state(scope.namespace || 'default');
  let element = $state<HTMLFormElement>();
  let wasSubmitted = $state(false);
  let isRunning = $state(false);
  let failure = $state.raw<ApiError>();

  const lookup = load((signal) =>
    can('create', RESOURCES.Namespace) ? isAbsent(namespace, signal) : undefined,
  );
  const isNew = $derived(lookup.value === true && namespace === form.namespace);
  const objects = $derived(withNamespace(isNew));
  const problems = $derived(wasSubmitted ? problemsOf(form) : {});
  const textOf = (all: object[]) => all.map((object) => yaml.value?.toYaml(object)).join('---\n');
  // A Secret's value must not reach a shell's history.
  const manifest = $derived(textOf(objects.map(withoutValues)));
  const isRefused = $derived(allowed('create', RESOURCES.Deployment, namespace) === false);

  $effect(() => {
    form.namespace = usual;
  });
  $effect(() => {
    const typed = form.namespace;
    const timer = setTimeout(() => (namespace = namespaceIn(typed) || usual), TYPING_MS);
    return () => clearTimeout(timer);
  });

  function isAbsent(name: string, signal?: AbortSignal): Promise<boolean> {
    return api.get(apiPath(RESOURCES.Namespace, undefined, name), { signal }).then(
      () => false,
      (error: unknown) => asFailure(error).code === 404,
    );
  }

  function withNamespace(isNew: boolean): Manifest[] {
    const own: Manifest = {
      apiVersion: 'v1',
      kind: 'Namespace',
      metadata: { name: form.namespace },
    };
    return [...(isNew ? [own] : []), ...objectsOf(form)];
  }

  function withoutValues(object: Manifest & { stringData?: object }): object {
    const keys = Object.keys(object.stringData ?? {});
    return keys.length > 0
      ? { ...object, stringData: Object.fromEntries(keys.map((key) => [key, 'VALUE'])) }
      : object;
  }

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    if (isRunning) return;
    wasSubmitted = true;
    failure = undefined;
    if (Object.keys(problems).length > 0) {
      await tick();
      element?.querySelector<HTMLElement>('[aria-invalid=true]')?.focus();
      return;
    }
    const target = { resource: RESOURCES.Deployment, namespace: form.namespace, name: form.name };
    isRunning = true;
    try {
      await createAll(
        api,
        withNamespace(can('create', RESOURCES.Namespace) && (await isAbsent(form.namespace))),
      );
      toast(`Deployed ${target.name}`);
      router.go(hrefOf(target, { ns: scope.namespace && target.namespace }));
    } catch (error) {
      failure = asFailure(error);
      lookup.reload();
    }
    isRunning = false;
  }
</script>

<Page title="Deploy" trail={[{ label: 'Workloads', href: href('/workloads') }]}>
  {#snippet actions()}<a class="button" data-action href={href('/apply')}>
      Deploy from YAML
    </a>{/snippet}
  <div class="columns">
    <form class="stack" novalidate bind:this={element} onsubmit={submit}>
      <DeployFields
        bind:form
        {problems}
        {namespace}
        namespaceHint={isNew ? 'It is new, and will be created.' : undefined}
      />
      {#if isRefused}<p class="notice warning">
          You may not create Deployments in {namespace}. Choose another namespace.
        </p>{/if}
      {#if failure}<p class="notice failing" role="alert">{failure.message}</p>{/if}
      <div><button class="primary" disabled={isRunning || isRefused}>Deploy</button></div>
    </form>
    <Section title="The same with kubectl">
      {#snippet actions()}
        {#if yaml.value}<a
            class="link"
            href={href('/apply')}
            onclick={() => keepDraft(textOf(objects))}
          >
            Edit as YAML
          </a>{/if}
      {/snippet}
      {#if objects.some(({ kind }) => kind === 'Secret')}
        <p class="muted">It leaves out the Secrets' values. Replace each <code>VALUE</code>.</p>
      {/if}
      <Await loaded={yaml}>
        <Command command={`kubectl create -f - <<'EOF'\n${manifest}EOF`} />
      </Await>
    </Section>
  </div>
</Page>
