import type { Tracker } from '../service.ts';

export function serveClaims(_tracker: Tracker): void {}
