<!-- @component A node's uplinks, and the fill of its maps. -->
<script lang="ts">
  import { bytes, count } from '../../lib/format';
  import { load } from '../../lib/load.svelte';
  import { href } from '../../lib/router.svelte';
  import { ask } from '../../lib/views';
  import Await from '../../ui/Await.svelte';
  import Meter from '../../ui/Meter.svelte';
  import Section from '../../ui/Section.svelte';
  import Status from '../../ui/Status.svelte';

  const { name }: { name: string } = $props();
  const loaded = load((signal) => ask(name, 'status', {}, signal), 10_000);
</script>

<Await {loaded}>
  {#snippet children({ uplinks, maps, mapsBytes })}
    <div class="columns">
      <Section title="Uplinks">
        <div class="panel">
          <table>
            <thead>
              <tr><th>Interface</th><th>MAC address</th><th class="number">MTU</th><th>XDP</th></tr>
            </thead>
            <tbody>
              {#each uplinks as uplink (uplink.interface)}
                <tr>
                  <td>{uplink.name ?? uplink.interface}</td>
                  <td class="mono">{uplink.mac}</td>
                  <td class="number">{uplink.mtu}</td>
                  <td>
                    {#if uplink.xdp === 'yes'}<Status
                        state="ok"
                        label="runs"
                      />{:else}{uplink.xdp ?? 'unknown'}{/if}
                  </td>
                </tr>
              {/each}
            </tbody>
          </table>
        </div>
        <p><a href={href('/traffic', { tab: 'nodes', node: name })}>Show this node's traffic</a></p>
      </Section>
      <Section title={mapsBytes ? `Maps, ${bytes(mapsBytes)}` : 'Maps'}>
        <dl class="facts panel padded">
          {#each Object.entries(maps) as [map, { used, capacity }] (map)}
            <dt>{map === 'lut' ? 'table slots' : map}</dt>
            <dd>
              {count(used)} <span class="muted">of {count(capacity)}</span><Meter
                label={map}
                {used}
                total={capacity}
              />
            </dd>
          {/each}
        </dl>
      </Section>
    </div>
  {/snippet}
</Await>
