import{a}from"./chunk-JMEPGEQX.js";import"./chunk-OOJM4CTU.js";export{a as gunzip};
