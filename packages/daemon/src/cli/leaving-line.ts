import { counted } from '@quarry/runtime';

/** Explains why a seeder is still running after it was asked to stop. */
export function leavingLine(segments: number, nodes: number): string {
  return `${counted(nodes, 'node')} still need ${counted(segments, 'segment')} held by fewer than three nodes`;
}
