import { onTestFinished } from 'vitest';
import { respondAsGlance, ID, imageFixture, isFileRequest, patternBytes } from './glance-images.ts';
import { startScriptedGlance } from './scripted-glance.ts';
import type { ScriptedGlance, WireRequest } from './scripted-glance.ts';
import { startGateway } from './start-gateway.ts';
import type { TestGateway } from './start-gateway.ts';

/** The path that the download tests request. */
export const FILE: string = `/v2/images/${ID}/file`;
export const bytes: Buffer = patternBytes(300_001);
export const image: ReturnType<typeof imageFixture> = imageFixture(bytes);
export const asGlance: ReturnType<typeof respondAsGlance> = respondAsGlance(image);

/**
 * Starts a gateway in front of a scripted Glance that uses the given request handler. Both are closed when the test
 * ends.
 */
export async function start(
  answer: (request: WireRequest) => void | Promise<void> = respondAsGlance(image),
  options: Parameters<typeof startGateway>[1] = {},
): Promise<{ readonly glance: ScriptedGlance; readonly gateway: TestGateway }> {
  const glance = await startScriptedGlance(answer);
  onTestFinished(() => glance.close());
  const gateway = await startGateway(glance.url, options);
  onTestFinished(() => gateway.close());
  return { glance, gateway };
}

export const isData = (request: WireRequest): boolean => isFileRequest(request, bytes.length);

/**
 * Returns a handler that behaves like Glance, but passes each image data request to `data` along with the request's
 * zero-based index.
 */
export function withData(data: (request: WireRequest, n: number) => void): (request: WireRequest) => void {
  let n = 0;
  return (request) => (isData(request) ? data(request, n++) : asGlance(request));
}

/** Writes the response headers for the full image, but no body. */
export function head({ socket }: WireRequest): void {
  socket.write(`HTTP/1.1 200 OK\r\nContent-Type: application/octet-stream\r\nContent-Length: ${bytes.length}\r\n\r\n`);
}

export const rangesOf = (glance: ScriptedGlance): (string | undefined)[] =>
  glance.requests.filter(isData).map(({ headers }) => headers['range']);

export type OpenOptions = Parameters<TestGateway['images']['onOpen']>[1];
export const noGrant = (): void => {};
export const never = (): Promise<never> => new Promise(() => {});
export const fail = async (): Promise<never> => {
  throw new Error('all peers are offline');
};

/** Polls `what` once per event loop iteration until it returns true. */
export async function until(what: () => boolean): Promise<void> {
  while (!what()) await new Promise((resolve) => setImmediate(resolve));
}
