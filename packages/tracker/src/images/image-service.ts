import type { Tracker } from '../service.ts';
import { imageChannel } from './image-messages.ts';

/** Adds the service that knows which host has, or has deleted, which image. */
export function serveImages(tracker: Tracker): void {
  tracker.serve(imageChannel, () => ({ update() {} }));
}
