import type { RawConverter } from '@quarry/dedup';
import type { Clock } from '@quarry/runtime';
import { convertFile, INSPECTED_BYTES, inspectImage, requireQemuImg } from '@quarry/seeder/raw-images';

/** Gives the scan the seeder's inspection, sandbox and resource limits. */
export function createRawConverter(clock: Clock): RawConverter {
  return {
    headBytes: INSPECTED_BYTES,
    inspect: inspectImage,
    async convert(file, rawPath, options) {
      const { signal } = options;
      await requireQemuImg(() => {}, { signal, isNice: false }); // the error repeats the warning
      await convertFile(file, rawPath, { ...options, clock, isNice: false });
    },
  };
}
