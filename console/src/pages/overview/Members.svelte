<script lang="ts">
  import { api } from '../../lib/api';
  import { bytes } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import Await from '../../ui/Await.svelte';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';

  interface Member {
    name: string;
    role: string;
    state: string;
    sizeBytes: number | null;
    version: string | null;
  }

  const loaded = load(
    (signal) => api.get<{ members: Member[] }>('/fairlead/v1/members', { signal }),
    5000,
  );
</script>

<Section title="Members">
  <Await {loaded}>
    {#snippet children({ members })}
      <div class="panel">
        <table>
          <thead>
            <tr><th>Name</th><th>State</th><th>Version</th><th class="number">Store</th></tr>
          </thead>
          <tbody>
            {#each members as { name, role, state, sizeBytes, version }, index (index)}
              <tr>
                <td>{name} <span class="muted">{role}</span></td>
                <td>
                  <Status
                    state={state === 'ready'
                      ? 'ok'
                      : state === 'stopping'
                        ? 'progressing'
                        : 'failing'}
                    label={state}
                  />
                </td>
                <td>{version}</td>
                <td class="number">{sizeBytes === null ? '' : bytes(sizeBytes)}</td>
              </tr>
            {/each}
          </tbody>
        </table>
      </div>
    {/snippet}
  </Await>
</Section>
