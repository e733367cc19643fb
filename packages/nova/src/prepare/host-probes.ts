import type { GlanceCaller, GlanceImage } from '@quarry/gateway';
import type { Abortable } from '@quarry/runtime';
import type { NovaInstance } from '../nova-api.ts';
import type { PlanTrace } from '../slow/decide-cause.ts';
import type { BaseInspection, DiskInspection } from '../writer/disk-writer.ts';
import { downloadOf } from './decide.ts';
import type { PreparerDeps } from './preparer-deps.ts';

/** The read-only queries about one image that a plan sends to the disk writer and the Nova API. */
export interface HostProbes {
  inspectDisks(this: void, options: Abortable): Promise<DiskInspection>;
  inspectBaseFile(request: string, options: Abortable): Promise<BaseInspection>;
  /**
   * Queries the Nova API with the caller's tokens. Resolves to undefined if the instance is not visible to the caller,
   * or if `nova.url` is not set.
   */
  showInstance(instance: string, options: Abortable): Promise<NovaInstance | undefined>;
}

/** Records Nova's response and the disk writer's errors in `trace`, so that the diagnosis need not query them again. */
export function createHostProbes(
  { nova, writer }: Pick<PreparerDeps, 'nova' | 'writer'>,
  image: GlanceImage,
  caller: GlanceCaller,
  trace: PlanTrace,
): HostProbes {
  const download = downloadOf(image);
  const traceError = (error: unknown): never => {
    trace.writerError = error;
    throw error;
  };
  return {
    inspectDisks: (options) => writer.inspectDisks(download, options).catch(traceError),
    inspectBaseFile(request, options) {
      const query = { image: image.ref, request, diskFormat: image.diskFormat, instance: download.instance };
      return writer.inspectBase(query, options).catch(traceError);
    },
    async showInstance(instance, options) {
      if (!nova) return undefined;
      const shown = nova.show(instance, caller, options);
      if (instance === image.instance) trace.shown = shown;
      return await shown;
    },
  };
}
