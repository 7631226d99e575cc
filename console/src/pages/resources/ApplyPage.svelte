<script lang="ts">
  import { kinds } from '../../lib/kinds';
  import { kubectl } from '../../lib/resource';
  import { guardEdits, href, hrefOf, router, scope } from '../../lib/router.svelte';
  import { applications, type Change } from '../../lib/yaml/change';
  import { takeDraft } from '../../lib/yaml/draft';
  import { objectsIn } from '../../lib/yaml/text';
  import Page from '../../ui/Page.svelte';
  import Review from '../../ui/yaml/Review.svelte';
  import YamlEditor from '../../ui/YamlEditor.svelte';
  import { TEMPLATES, templateFor } from './templates';

  const { apiVersion, kind } = router.query;
  const outline = apiVersion && kind ? templateFor(apiVersion, kind) : '';
  let text = $state(takeDraft() ?? outline);
  let force = $state(false);
  let chooser = $state<HTMLInputElement>();
  const namespace = $derived(scope.namespace || 'default');

  guardEdits(() => text.trim() !== outline.trim());

  async function open() {
    const texts = await Promise.all([...(chooser?.files ?? [])].map((file) => file.text()));
    if (texts.length > 0) text = texts.join('\n---\n');
  }

  /** It replaces a template that the user has not touched, and follows any other text. */
  function add(select: HTMLSelectElement) {
    const added = TEMPLATES[Number(select.value)]?.text ?? '';
    const isUntouched = [outline, '', ...TEMPLATES.map((one) => one.text)].some(
      (one) => one.trim() === text.trim(),
    );
    text = isUntouched ? added : `${text.trimEnd()}\n---\n${added}`;
    select.value = '';
  }

  function show(changes: Change[]) {
    const first = changes.find(({ target }) => target.kind !== 'Namespace') ?? changes[0];
    router.hasEdits = false;
    if (first) router.go(hrefOf(first.target));
  }
</script>

<Page title="Apply YAML" trail={[{ label: 'All kinds', href: href('/resources') }]}>
  <div class="row">
    <Review
      changes={async () =>
        applications(objectsIn(text), await kinds({ fresh: true }), namespace, force)}
      command={kubectl(
        scope.namespace,
        'apply',
        '--server-side',
        ...(force ? ['--force-conflicts'] : []),
        '-f',
        'manifest.yaml',
      )}
      disabled={!text.trim()}
      ondone={show}
    />
    <select aria-label="Add a template" onchange={(event) => add(event.currentTarget)}>
      <option value="">Add a template…</option>
      {#each TEMPLATES as { title }, index (title)}<option value={index}>{title}</option>{/each}
    </select>
    <button onclick={() => chooser?.click()}>Open files</button>
    <input
      type="file"
      hidden
      multiple
      accept=".yaml,.yml,.json"
      bind:this={chooser}
      onchange={open}
    />
    <label class="row">
      <input type="checkbox" bind:checked={force} /> Take over fields that others manage
    </label>
    <span class="spacer"></span>
    <span class="muted">Objects without a namespace go to {namespace}.</span>
  </div>
  <YamlEditor bind:value={text} label="Manifest" />
</Page>
