import { describe, expect, it } from 'vitest';
import {
  FRAME_BYTES,
  FRAME_HEADER_BYTES,
  largestSegmentRun,
  machinesOf,
  ownShapeFor,
  planNetwork,
  shapeFor,
  UNLIMITED,
} from '../../src/network/network-plan.ts';
import { MBIT, stormOf } from '../../src/network/small-network.ts';

describe('network plan', () => {
  it('assigns each machine a unique namespace, IP address, MAC address and switch port', () => {
    const storm = stormOf({ zones: Array.from({ length: 250 }, () => 8), mbit: 20, originMbit: 80 });
    const plan = planNetwork(storm, 'quarry-abc123-');
    const machines = machinesOf(plan);
    expect(machines.length).toBe(1 + 2000);
    for (const one of ['namespace', 'address', 'mac', 'port'] as const)
      expect(new Set(machines.map((machine) => machine[one])).size).toBe(machines.length);
    for (const { address, port } of machines) {
      expect(address).toMatch(/^10\.88\.(\d|\d\d|1\d\d|2[0-4]\d)\.([1-9]|\d\d|1\d\d|2[0-4]\d|250)$/);
      expect(port.length).toBeLessThanOrEqual(15);
    }
  });

  it('assigns hosts the same addresses in every run', () => {
    const storm = stormOf({ zones: [3, 2], mbit: 20, originMbit: 80 });
    const addresses = ['quarry-a-', 'quarry-b-'].map((prefix) =>
      machinesOf(planNetwork(storm, prefix)).map(({ address }) => address),
    );
    expect(addresses[0]).toEqual(addresses[1]);
  });

  it('rejects more hosts than the address plan supports', () => {
    const plan = (): unknown => planNetwork(stormOf({ zones: [2001], mbit: 20, originMbit: 80 }), 'quarry-a-');
    expect(plan).toThrow(expect.objectContaining({ code: 'STORM_UNSUPPORTED' }));
  });
});

describe('link shaping', () => {
  it('sizes the bucket and the queue for the largest bursts of ten connections at any link rate', () => {
    for (let mbit = 0.1; mbit < 40_000; mbit *= 1.7) {
      const runBytes = largestSegmentRun(mbit * MBIT);
      const segments = Math.ceil(runBytes / (FRAME_BYTES - FRAME_HEADER_BYTES));
      const shape = shapeFor(mbit * MBIT, runBytes);
      expect(shape.burstBytes).toBeGreaterThan(runBytes + segments * FRAME_HEADER_BYTES);
      expect(shape.queueBytes).toBeGreaterThan(20 * runBytes);
    }
  });

  it('sizes the queue for two bursts from each of 40 connections at any link rate', () => {
    for (let mbit = 0.5; mbit < 10_000; mbit *= 1.3) {
      const runBytes = largestSegmentRun(mbit * MBIT);
      // Each GSO batch takes 2 ms, so 100 of them fill a 200 ms queue.
      expect(shapeFor(mbit * MBIT, runBytes).queueBytes).toBeGreaterThanOrEqual(80 * runBytes);
    }
  });

  it("sizes the sender's queue for two bursts from each of 300 connections, so that its kernel drops no packets", () => {
    for (let mbit = 0.5; mbit < 10_000; mbit *= 1.3) {
      const runBytes = largestSegmentRun(mbit * MBIT);
      expect(ownShapeFor(mbit * MBIT, runBytes).queueBytes).toBeGreaterThanOrEqual(600 * runBytes);
    }
  });

  it('leaves a link unlimited if the scenario sets no rate', () => {
    expect(shapeFor(Infinity, 65_536)).toBe(UNLIMITED);
  });
});
