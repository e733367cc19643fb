import { vi } from 'vitest';

/** Resolves when `holds` returns true. Rejects after two minutes. */
export async function until(holds: () => boolean | Promise<boolean>): Promise<void> {
  await vi.waitFor(
    async () => {
      if (!(await holds())) throw new Error(`condition not met: ${String(holds)}`);
    },
    { timeout: 120_000, interval: 50 },
  );
}
