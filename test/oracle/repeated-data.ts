import { MIB, type HostIndex, type Step } from './model.ts';

const CLUSTER_BYTES = 65_536;

/**
 * Returns steps that unshelve an instance on each host. Both its image and its changed blocks contain a copied file and
 * a run of one repeated cluster.
 */
export function withRepeatedData(): readonly Step[] {
  const repeats = (offset: number, pattern: number) => [
    { offset, bytes: MIB, pattern },
    { offset: offset + MIB, bytes: MIB, pattern },
    { offset: offset + 2 * MIB, bytes: MIB, pattern: pattern + 1, periodBytes: CLUSTER_BYTES },
  ];
  const content = { sizeMib: 4, extents: repeats(0, 2) };
  const moveTo = (host: HostIndex, snapshot: number): Step[] => [
    { do: 'shelve', instance: 0 },
    { do: 'seed', image: snapshot },
    { do: 'unshelve', instance: 0, host, retryHost: host },
  ];
  return [
    { do: 'upload', owner: 'operator', host: 0, format: 'qcow2', content, claims: { name: 'repeats' } },
    { do: 'seed', image: 0 },
    { do: 'create', owner: 'alice', image: 0, flavorMib: 10, host: 0 },
    ...repeats(5 * MIB, 4).map((extent): Step => ({ do: 'write', instance: 0, extent })),
    ...moveTo(1, 1),
    ...moveTo(0, 2),
  ];
}
