<script lang="ts">
  import { releaseOwning } from '../../lib/helm/owner';
  import { load } from '../../lib/load.svelte';
  import { kubectl } from '../../lib/resource';
  import { guardEdits, href, hrefOf, router } from '../../lib/router.svelte';
  import { changesOf, readApplication } from '../../lib/workloads/edit';
  import { RESOURCES, problemsOf, type Form } from '../../lib/workloads/form';
  import { formOf } from '../../lib/workloads/objects';
  import Await from '../../ui/Await.svelte';
  import Page from '../../ui/Page.svelte';
  import Review from '../../ui/yaml/Review.svelte';
  import DeployFields from './DeployFields.svelte';

  const { namespace, name }: { namespace: string; name: string } = $props();
  const back = $derived(hrefOf({ resource: RESOURCES.Deployment, namespace, name }));
  const loaded = load((signal) => readApplication(namespace, name, signal));
  const was = $derived(loaded.value && formOf(loaded.value.parts));
  let form = $derived.by(() => {
    const copy = $state(structuredClone(was));
    return copy;
  });
  let wasSubmitted = $state(false);
  const problems = $derived(wasSubmitted && form ? problemsOf(form, was) : {});
  const isEdited = $derived(JSON.stringify(form) !== JSON.stringify(was));

  guardEdits(() => isEdited);

  async function changes(was: Form, form: Form) {
    wasSubmitted = true;
    const [problem] = Object.values(problems);
    if (problem) throw new Error(`Correct the marked field: ${problem}`);
    return changesOf(await readApplication(namespace, name), was, form);
  }

  function leave() {
    router.hasEdits = false;
    router.go(back);
  }
</script>

<Page
  title="Edit {name}"
  trail={[
    { label: 'Workloads', href: href('/workloads') },
    { label: name, href: back },
  ]}
>
  <Await {loaded}>
    {#snippet children({ parts })}
      {const release = $derived(releaseOwning(parts.deployment))}
      {const [first, ...others] = $derived(parts.deployment.spec?.template.spec.containers ?? [])}
      {#if form && was}
        {const edited = $derived(form)}
        <div class="stack form">
          {#if release}
            <p class="notice warning">
              The Helm release <a href={href(`/helm/${release}`)}>{release}</a> owns it. Its next upgrade
              may undo these changes.
            </p>
          {/if}
          <p class="muted">
            {#if others.length > 0}The form shows the container {first?.name}.{/if}
            What the form does not show stays as it is. To remove a volume, a Service, an Ingress or an
            autoscaler, use its own page.
          </p>
          <DeployFields
            bind:form
            {problems}
            {namespace}
            {was}
            hasLongWords={first?.command?.some((word) => word === '' || word.includes('\n'))}
          />
          <div class="row">
            <Review
              changes={() => changes(was, edited)}
              command={kubectl(namespace, 'edit', `deployment/${name}`)}
              disabled={!isEdited}
              ondone={leave}
            />
            <a class="button" href={back}>Cancel</a>
          </div>
        </div>
      {/if}
    {/snippet}
  </Await>
</Page>

<style>
  .form {
    max-width: 820px;
  }
</style>
