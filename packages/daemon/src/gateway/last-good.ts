/**
 * Persists the last known good settings, as sent by a working node. The standby never reads the configuration itself.
 */
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { inspectCaCertificates, readSaved, replaceFile, type Lifecycle, type Logger } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { standbyPaths } from '../common/standby-connection.ts';
import { heartbeatSchema } from '../common/standby-protocol.ts';
import { isReadable } from '../config/config-files.ts';
import { findGatewaySocket } from './nova-listener.ts';

const savedSchema = v.omit(heartbeatSchema, ['state']);
type Saved = v.InferOutput<typeof savedSchema>;

export interface LastGood {
  current(): Saved;
  /** Returns the `caFile` setting, or the path of a saved copy if the operator has since moved that file. */
  findCaCertificates(): string;
  /** Updates the saved copy if `caFile` has changed, so that the copy does not keep a removed CA. */
  refreshCaCertificates(): void;
  /** Saves `change`, keeping the current value of any field that is undefined. Does not wait for the write. */
  update(change: Saved): void;
}

export async function openLastGood(logger: Logger, lifecycle: Lifecycle): Promise<LastGood> {
  const path = standbyPaths().saved;
  const savedCaFile = join(dirname(path), 'authorities.pem');
  const onDamaged = (details: object): void =>
    logger.error('the last known good settings file is corrupt', { ...details });
  let saved = (await readSaved(path, fromJson(savedSchema), onDamaged)) ?? {};
  let writing = Promise.resolve();
  lifecycle.onClose('the last known good settings', () => writing);
  const write = (file: string, text: string): void => {
    writing = writing
      .then(() => replaceFile(file, text))
      .catch((error: unknown) => logger.error('cannot save the last known good settings', { path: file, error }));
  };
  let savedStamp: string | undefined;
  const refreshCaCertificates = (): void => {
    const caFile = saved.settings?.caFile ?? '';
    if (caFile === '') return;
    try {
      const { stamp, read } = inspectCaCertificates(caFile);
      if (stamp !== savedStamp) write(savedCaFile, read());
      savedStamp = stamp;
    } catch {
      // The copy exists for this case.
    }
  };
  return {
    refreshCaCertificates,
    current: () => saved,
    findCaCertificates() {
      const caFile = saved.settings?.caFile ?? '';
      return caFile === '' || isReadable(caFile) ? caFile : savedCaFile;
    },
    update({ settings = saved.settings, bytesPerSecond = saved.bytesPerSecond }) {
      if (!settings || isDeepStrictEqual(saved, { settings, bytesPerSecond })) return;
      saved = { settings, bytesPerSecond };
      // quarry-gateway.socket checks this file for `hasSocket`, so that the socket still opens at the next boot if
      // gateway.listen has been changed or removed by then.
      const text = JSON.stringify({ ...saved, hasSocket: findGatewaySocket() !== undefined });
      write(path, `${text}\n`);
      refreshCaCertificates();
    },
  };
}
