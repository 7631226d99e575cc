<script lang="ts">
  import type { Row } from '../../lib/live';
  import { blankSetting, type Form, type Problems } from '../../lib/workloads/form';
  import Section from '../../ui/Section.svelte';
  import Field from './Field.svelte';

  interface Props {
    form: Form;
    problems: Problems;
    /** Those of the namespace, as suggestions. */
    secrets: Row[];
    mayCreateSecrets: boolean;
  }
  let { form = $bindable(), problems, secrets, mayCreateSecrets }: Props = $props();
  const names = $derived(secrets.map(({ name }) => name));
</script>

{#snippet remove(label: string, onclick: () => void)}
  <button type="button" class="quiet remove" aria-label="Remove {label}" {onclick}>Remove</button>
{/snippet}

<Section title="Environment">
  {#snippet actions()}
    <button type="button" class="quiet" onclick={() => form.environment.push(blankSetting())}>
      Add a variable
    </button>
    <button type="button" class="quiet" onclick={() => form.secrets.push({ name: '' })}>
      Add a Secret
    </button>
  {/snippet}
  {#each form.environment as variable, index (variable)}
    <div class="row fields variable">
      <Field
        label="Variable"
        problem={problems[`environment.${index}`]}
        bind:value={variable.name}
      />
      <label class="field">
        From
        <select bind:value={variable.source} disabled={variable.source === 'other'}>
          <option value="text">text</option>
          {#if mayCreateSecrets}<option value="hidden">new Secret</option>{/if}
          <option value="secret">Secret's key</option>
          {#if variable.source === 'other'}<option value="other">its YAML</option>{/if}
        </select>
      </label>
      {#if variable.source === 'secret'}
        <Field
          label="Secret"
          choices={names}
          problem={problems[`environment.${index}.secret`]}
          bind:value={variable.secret}
        />
        <Field
          label="Key"
          choices={secrets.find(({ name }) => name === variable.secret)?.facts.keys}
          problem={problems[`environment.${index}.key`]}
          bind:value={variable.key}
        />
      {:else if variable.source === 'other'}
        <span class="kept"></span>
      {:else}
        <Field
          label="Value"
          takesLines
          secret={variable.source === 'hidden'}
          problem={problems[`environment.${index}.value`]}
          bind:value={variable.value}
        />
      {/if}
      {@render remove(`variable ${variable.name}`, () => form.environment.splice(index, 1))}
    </div>
  {/each}
  {#each form.secrets as secret, index (secret)}
    <div class="row fields">
      <Field
        label="All keys of the Secret"
        choices={names}
        problem={problems[`secrets.${index}`]}
        bind:value={secret.name}
      />
      {@render remove(`Secret ${secret.name}`, () => form.secrets.splice(index, 1))}
    </div>
  {/each}
  {#if form.environment.length + form.secrets.length === 0}<p class="muted">No variables.</p>{/if}
</Section>

<style>
  .fields {
    align-items: start;
    gap: 12px;
  }
  .fields > :global(:first-child) {
    flex-basis: 190px;
  }
  @media (width >= 760px) {
    .variable > :global(:first-child) {
      flex-grow: 0;
    }
  }
  @media (width < 760px) {
    .fields + .fields {
      padding-top: 8px;
      border-top: 1px solid var(--border);
    }
  }
  .kept {
    flex: 1 1 110px;
  }
  .remove {
    margin-top: 23px;
  }
</style>
