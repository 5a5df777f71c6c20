import { afterAll, beforeAll, test, vi } from "vitest";

import cases from "./cases.cjs";

cases({ test, beforeAll, afterAll }, vi, () => import("../../dist/index.js"));
