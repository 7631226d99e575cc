<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { watch } from '../../lib/load.svelte';
  import { RESOURCES, type Form, type Problems } from '../../lib/workloads/form';
  import Section from '../../ui/Section.svelte';
  import EnvironmentFields from './EnvironmentFields.svelte';
  import Field from './Field.svelte';

  interface Props {
    form: Form;
    problems: Problems;
    /** The user's rights in it decide which parts are offered. */
    namespace: string;
    namespaceHint?: string;
    /** The stored application, if the form edits one. */
    was?: Form;
    /** Whether the command has an argument that does not fit on one line. */
    hasLongWords?: boolean;
  }
  let {
    form = $bindable(),
    problems,
    namespace,
    namespaceHint,
    was,
    hasLongWords,
  }: Props = $props();
  const may = (kind: keyof typeof RESOURCES) => can('create', RESOURCES[kind], namespace);
  const secrets = watch(
    () =>
      can('watch', RESOURCES.Secret, namespace)
        ? { kinds: [RESOURCES.Secret], namespaces: [namespace], labels: 'owner!=helm' }
        : undefined,
    () => ({ sort: 'name', limit: 500 }),
  );
  const namespaces = watch(
    () =>
      !was && can('watch', RESOURCES.Namespace) ? { kinds: [RESOURCES.Namespace] } : undefined,
    () => ({ sort: 'name', limit: 500 }),
  );
  const secretsWith = (key: string) =>
    secrets.list.rows.filter(({ facts }) => facts.keys?.includes(key)).map(({ name }) => name);
</script>

{#if !was}
  <div class="row fields">
    <Field label="Name" placeholder="web" problem={problems.name} bind:value={form.name} />
    <Field
      label="Namespace"
      hint={namespaceHint}
      choices={namespaces.list.rows.map(({ name }) => name)}
      problem={problems.namespace}
      bind:value={form.namespace}
    />
  </div>
{/if}
<div class="row fields">
  <Field label="Image" placeholder="nginx:1.27" problem={problems.image} bind:value={form.image} />
  <label class="field">
    Registry
    <select bind:value={form.pull.by}>
      <option value="none">needs no login</option>
      {#if may('Secret')}<option value="login">needs a login</option>{/if}
      <option value="secret">has a pull secret</option>
    </select>
  </label>
</div>
{#if form.pull.by !== 'none'}
  <div class="row fields">
    {#if form.pull.by === 'secret'}
      <Field
        label="Pull secret"
        choices={secretsWith('.dockerconfigjson')}
        problem={problems['pull.secret']}
        bind:value={form.pull.secret}
      />
    {:else}
      <Field label="User" problem={problems['pull.username']} bind:value={form.pull.username} />
      <Field
        label="Password or token"
        secret
        problem={problems['pull.password']}
        bind:value={form.pull.password}
      />
    {/if}
  </div>
{/if}
<div class="row fields">
  <Field
    label="Replicas"
    hint={form.autoscaler.on ? 'At least.' : undefined}
    problem={problems.replicas}
    bind:value={form.replicas}
  />
  <Field label="CPU request" placeholder="100m" problem={problems.cpu} bind:value={form.cpu} />
  <Field
    label="Memory request"
    placeholder="128Mi"
    problem={problems.memory}
    bind:value={form.memory}
  />
</div>
<div class="row fields">
  <Field
    label="CPU limit"
    placeholder="none"
    hint="Above it, the pod is slowed down."
    problem={problems.cpuLimit}
    bind:value={form.cpuLimit}
  />
  <Field
    label="Memory limit"
    placeholder="none"
    hint="Above it, the container is killed."
    problem={problems.memoryLimit}
    bind:value={form.memoryLimit}
  />
</div>
<label class="field">
  Command
  <textarea
    class="mono"
    rows="2"
    spellcheck="false"
    placeholder="One argument on each line. Leave it empty for the image's own."
    disabled={hasLongWords}
    bind:value={form.command}></textarea>
  {#if hasLongWords}<span class="muted">
      An argument has several lines or none, so edit the command in the YAML.
    </span>{/if}
</label>

<Section title="Ports">
  {#snippet actions()}<button
      type="button"
      class="quiet"
      onclick={() => form.ports.push({ number: '', protocol: 'TCP' })}
    >
      Add a port
    </button>{/snippet}
  {#each form.ports as port, index (port)}
    <div class="row fields">
      <Field
        label="Port"
        placeholder="8080"
        problem={problems[`ports.${index}`]}
        bind:value={port.number}
      />
      <label class="field">
        Protocol <select bind:value={port.protocol}>
          <option>TCP</option><option>UDP</option><option>SCTP</option>
        </select>
      </label>
      {#if form.ports.length > 1}
        <button
          type="button"
          class="quiet remove"
          aria-label="Remove port {port.number}"
          onclick={() => form.ports.splice(index, 1)}
        >
          Remove
        </button>
      {/if}
    </div>
  {/each}
  <label class="choice">
    <input type="checkbox" bind:checked={form.probe} />
    {was?.probe
      ? 'Keep the readiness probe'
      : 'A pod is ready once its first TCP port accepts connections'}
  </label>
</Section>

<EnvironmentFields
  bind:form
  {problems}
  secrets={secrets.list.rows}
  mayCreateSecrets={may('Secret')}
/>

<Section title={was ? 'Other objects' : 'Also create'}>
  {#if form.volume.on || may('PersistentVolumeClaim')}
    <label class="choice">
      <input type="checkbox" disabled={was?.volume.on} bind:checked={form.volume.on} /> Volume
      <span class="muted">keeps files when a pod is replaced</span>
    </label>
  {/if}
  {#if form.volume.on}
    <div class="row fields nested">
      <Field label="Folder" problem={problems['volume.path']} bind:value={form.volume.path} />
      <Field label="Size" problem={problems['volume.size']} bind:value={form.volume.size} />
      <Field
        label="Storage class"
        placeholder="the default"
        disabled={was?.volume.on}
        bind:value={form.volume.storageClass}
      />
    </div>
    {#if !was?.volume.on}<p class="muted nested">
        All pods share the volume on one node. An update stops the old pods before it starts new
        ones.
      </p>{/if}
  {/if}
  {#if form.service.on || form.ingress.on || may('Service')}
    <label class="choice">
      <input
        type="checkbox"
        disabled={form.ingress.on || was?.service.on}
        bind:checked={() => form.service.on || form.ingress.on, (on) => (form.service.on = on)}
      />
      Service <span class="muted">gives the pods one address</span>
    </label>
  {/if}
  {#if form.service.on || form.ingress.on}
    <label class="field nested">
      Type
      <select bind:value={form.service.type}>
        <option value="ClusterIP">ClusterIP: within the cluster</option>
        <option value="NodePort">NodePort: also on a port of every node</option>
        <option value="LoadBalancer">LoadBalancer: also on a VIP</option>
      </select>
    </label>
  {/if}
  {#if form.ingress.on || (may('Ingress') && may('Service'))}
    <label class="choice">
      <input type="checkbox" disabled={was?.ingress.on} bind:checked={form.ingress.on} /> Ingress
      <span class="muted">routes HTTP to the first TCP port</span>
    </label>
  {/if}
  {#if form.ingress.on}
    <div class="row fields nested">
      <Field
        label="Host"
        placeholder="any"
        problem={problems['ingress.host']}
        bind:value={form.ingress.host}
      />
      <Field label="Path" problem={problems['ingress.path']} bind:value={form.ingress.path} />
    </div>
    <div class="row fields nested">
      <label class="field">
        Certificate
        <select bind:value={form.ingress.tls}>
          <option value="none">none: only HTTP</option>
          <option value="acme">ordered and renewed by ACME</option>
          <option value="secret">from a Secret</option>
          <option value="default">the cluster's default</option>
        </select>
      </label>
      {#if form.ingress.tls === 'secret'}
        <Field
          label="Certificate's Secret"
          choices={secretsWith('tls.crt')}
          problem={problems['ingress.secret']}
          bind:value={form.ingress.secret}
        />
      {/if}
    </div>
    {#if form.ingress.tls === 'acme'}
      <p class="muted nested">
        The host must resolve to the Ingress's address. The issuer is Let's Encrypt unless the
        cluster names another, and an order accepts its terms.
      </p>
    {/if}
  {/if}
  {#if form.autoscaler.on || may('HorizontalPodAutoscaler')}
    <label class="choice">
      <input type="checkbox" disabled={was?.autoscaler.on} bind:checked={form.autoscaler.on} />
      Autoscaler
      <span class="muted">adds pods under load</span>
    </label>
  {/if}
  {#if form.autoscaler.on}
    <div class="row fields nested">
      <Field
        label="Most pods"
        problem={problems['autoscaler.max']}
        bind:value={form.autoscaler.max}
      />
      <Field
        label="Target CPU"
        hint="In percent of the request."
        problem={problems['autoscaler.cpuPercent']}
        bind:value={form.autoscaler.cpuPercent}
      />
    </div>
  {/if}
</Section>

<style>
  .fields {
    align-items: start;
    gap: 12px;
  }
  .choice {
    display: flex;
    align-items: center;
    gap: 8px;
    min-height: 24px;
  }
  .nested {
    margin-left: 21px;
  }
  .remove {
    margin-top: 23px;
  }
  textarea {
    resize: vertical;
  }
</style>
