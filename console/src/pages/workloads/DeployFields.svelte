<script lang="ts">
  import { can } from '../../lib/access.svelte';
  import { RESOURCES, type Form, type Problems } from '../../lib/workloads/form';
  import Section from '../../ui/Section.svelte';
  import Field from './Field.svelte';

  /** The user's rights in `namespace` decide which parts are offered. */
  let {
    form = $bindable(),
    problems,
    namespace,
  }: { form: Form; problems: Problems; namespace: string } = $props();
  const may = (kind: keyof typeof RESOURCES) => can('create', RESOURCES[kind], namespace);
</script>

<div class="row fields">
  <Field label="Name" placeholder="web" problem={problems.name} bind:value={form.name} />
  <Field label="Namespace" problem={problems.namespace} bind:value={form.namespace} />
</div>
<div class="row fields">
  <Field label="Image" placeholder="nginx:1.27" problem={problems.image} bind:value={form.image} />
</div>
<div class="row fields">
  <Field label="Replicas" problem={problems.replicas} bind:value={form.replicas} />
  <Field label="CPU request" placeholder="100m" problem={problems.cpu} bind:value={form.cpu} />
  <Field
    label="Memory request"
    placeholder="128Mi"
    problem={problems.memory}
    bind:value={form.memory}
  />
</div>
<label class="field">
  Command
  <textarea
    class="mono"
    rows="2"
    spellcheck="false"
    placeholder="One argument on each line. Leave it empty for the image's own."
    bind:value={form.command}
  ></textarea>
</label>

<Section title="Ports">
  {#snippet actions()}<button
      type="button"
      class="quiet"
      onclick={() => form.ports.push({ number: '', protocol: 'TCP' })}>Add a port</button
    >{/snippet}
  {#each form.ports as port, index (port)}
    <div class="row fields">
      <Field
        label="Port"
        placeholder="8080"
        problem={problems[`ports.${index}`]}
        bind:value={port.number}
      />
      <label class="field"
        >Protocol <select bind:value={port.protocol}
          ><option>TCP</option><option>UDP</option></select
        ></label
      >
      {#if form.ports.length > 1}
        <button
          type="button"
          class="quiet remove"
          aria-label="Remove port {port.number}"
          onclick={() => form.ports.splice(index, 1)}>Remove</button
        >
      {/if}
    </div>
  {/each}
  <label class="choice"
    ><input type="checkbox" bind:checked={form.probe} /> A pod is ready once its first TCP port accepts
    connections</label
  >
</Section>

<Section title="Environment">
  {#snippet actions()}<button
      type="button"
      class="quiet"
      onclick={() => form.environment.push({ name: '', value: '' })}>Add a variable</button
    >{/snippet}
  {#each form.environment as variable, index (variable)}
    <div class="row fields">
      <Field
        label="Variable"
        problem={problems[`environment.${index}`]}
        bind:value={variable.name}
      />
      <Field label="Value" bind:value={variable.value} />
      <button
        type="button"
        class="quiet remove"
        aria-label="Remove variable {variable.name}"
        onclick={() => form.environment.splice(index, 1)}>Remove</button
      >
    </div>
  {:else}<p class="muted">No variables.</p>{/each}
</Section>

<Section title="Also create">
  {#if form.volume.on || may('PersistentVolumeClaim')}
    <label class="choice"
      ><input type="checkbox" bind:checked={form.volume.on} /> Volume
      <span class="muted">keeps files when a pod is replaced</span></label
    >
  {/if}
  {#if form.volume.on}
    <div class="row fields nested">
      <Field label="Folder" problem={problems['volume.path']} bind:value={form.volume.path} />
      <Field label="Size" problem={problems['volume.size']} bind:value={form.volume.size} />
      <Field
        label="Storage class"
        placeholder="the default"
        bind:value={form.volume.storageClass}
      />
    </div>
    <p class="muted nested">
      All pods share the volume on one node. An update stops the old pods before it starts new ones.
    </p>
  {/if}
  {#if form.service.on || form.ingress.on || may('Service')}
    <label class="choice">
      <input
        type="checkbox"
        disabled={form.ingress.on}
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
    <label class="choice"
      ><input type="checkbox" bind:checked={form.ingress.on} /> Ingress
      <span class="muted">routes HTTP to the first TCP port</span></label
    >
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
      <Field label="Certificate's Secret" placeholder="none" bind:value={form.ingress.secret} />
    </div>
  {/if}
  {#if form.autoscaler.on || may('HorizontalPodAutoscaler')}
    <label class="choice"
      ><input type="checkbox" bind:checked={form.autoscaler.on} /> Autoscaler
      <span class="muted">adds pods under load</span></label
    >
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
