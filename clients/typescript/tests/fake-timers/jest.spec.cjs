require("./cases.cjs")({ test, beforeAll, afterAll }, jest, () => require("../../dist/cjs/index.js"));
