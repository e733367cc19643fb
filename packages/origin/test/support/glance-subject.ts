import type { IncomingMessage, ServerResponse } from 'node:http';
import { inspect } from 'node:util';
import { imageRef, type ImageRef, type OriginImage } from '@quarry/content';
import { createVirtualClock, type VirtualClock } from '@quarry/runtime';
import { expect, onTestFinished } from 'vitest';
import { createGlanceOrigin, type GlanceOrigin, type GlanceOriginOptions } from '../../src/index.ts';
import { glanceId, glanceMetadata } from './glance-like.ts';
import { startHttpServer, type TestServer } from './http-server.ts';

/** The test image, and the token used to request it. */
export const ID: string = glanceId(1);
export const REF: ImageRef = imageRef(ID);
export const BYTES: Uint8Array = Uint8Array.from({ length: 200_000 }, (_, i) => (i * 31) >> 3);
export const SECRET = 'gAAAAABsecretsecretsecret';

export interface Subject {
  readonly origin: GlanceOrigin;
  readonly server: TestServer;
  readonly clock: VirtualClock;
}

/** Creates a Glance origin for the server. Both are closed when the test ends. */
export function originAt(
  server: TestServer,
  options: Partial<GlanceOriginOptions> & { token?: () => Promise<string | undefined> } = {},
): Subject {
  const clock = createVirtualClock();
  const { token = async () => SECRET, ...rest } = options;
  const origin = createGlanceOrigin({ clock, token }, { url: server.url, ...rest });
  onTestFinished(async () => {
    await origin.close();
    await server.close();
  });
  return { origin, server, clock };
}

type Answer = (request: IncomingMessage, response: ServerResponse) => void;

/** Creates an origin for a server with one image. Requests for the image data go to the given handler. */
export async function withData(
  answer: Answer,
  options: Partial<GlanceOriginOptions> & { metadata?: object } = {},
): Promise<Subject & { image: OriginImage }> {
  const { metadata, ...rest } = options;
  const server = await startHttpServer((request, response) => {
    if (request.url?.endsWith('/file')) answer(request, response);
    else response.end(JSON.stringify({ ...glanceMetadata(ID, BYTES), ...metadata }));
  });
  const subject = originAt(server, rest);
  return { ...subject, image: await subject.origin.describe(REF) };
}

export async function withMetadata(metadata: object): Promise<Subject> {
  return originAt(await startHttpServer((_, response) => response.end(JSON.stringify(metadata))));
}

/** Returns the error that a promise rejects with, after asserting that no part of the error contains the token. */
export async function failureOf(
  work: Promise<unknown>,
): Promise<Error & { code: string; canRetry: boolean; details: object }> {
  const error = await work.then(
    () => expect.fail('expected the promise to reject'),
    (reason: unknown) => reason as Error & { code: string; canRetry: boolean; details: object },
  );
  expect(inspect(error, { depth: 20, showHidden: true }) + JSON.stringify(error)).not.toContain(SECRET);
  return error;
}
