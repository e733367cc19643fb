// Property tests use a fixed seed, so that a commit can fail only because of its own changes. Set QUARRY_SEED to
// another integer to try other cases.
import { configureGlobal } from 'fast-check';

configureGlobal({ seed: Number(process.env.QUARRY_SEED ?? 1) });
