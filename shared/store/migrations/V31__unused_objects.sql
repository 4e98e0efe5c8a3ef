-- Removes what only the programs of releases before 0.4.0 used. An object stays if a user's object depends on it.

-- The janitor of release 0.4.0 still names this table, so it stays while a live upgrade from 0.4.0 is possible.
TRUNCATE dedup.import_rows;

DO $$
DECLARE
  -- Releases up to 0.4.0 did not mark their functions (functions/base/inventory.sql). These are the
  -- signatures that any of them has defined: the first 8 digits of the SHA-256 of `name(type, type)`.
  v_signatures text[] := '{
    0037aa7d, 00439e75, 004648eb, 00a6f4f6, 00e82a61, 01043810, 014e1a68, 01a94168, 02205ef1, 0239c71d, 025c051d,
    02fb636c, 02febacc, 031204e6, 03337dba, 03eeab45, 0457e501, 04c689bf, 04cf0c02, 053c84f2, 053f0ddb, 0583d393,
    058e9a98, 0683b366, 06dab948, 06e6d99f, 07324506, 07c19a73, 08343751, 0883f868, 08951771, 08b133c8, 08b5fbff,
    0901f168, 092a82d3, 099a60cb, 099ac258, 0a1dc5fc, 0aa87718, 0ad6add6, 0b7d5151, 0bdfcf98, 0be23bc7, 0c2aeb23,
    0c823487, 0c83a619, 0ca1aa94, 0cabc399, 0ce2bc75, 0d20061a, 0d362f83, 0e007235, 0e0edb10, 0e638350, 0eec5eb0,
    0fe25a20, 10719b2a, 10ab0a41, 10b3d46d, 1105794e, 112189b6, 114cf0c0, 1162f05b, 1197d6d8, 119e949c, 11a6d587,
    121524a6, 1285d9cb, 12ea3c04, 12ed14f7, 13280097, 1438aed0, 1480133d, 14a9a19e, 15068ccd, 15e0b2d6, 16366dfc,
    164cb9b7, 1673c7de, 16b860a6, 178ed94c, 17e7c8e0, 183e9bb8, 1878169e, 1888fd39, 1922d63f, 1967f667, 19690ce4,
    198f221a, 19a0ae72, 19da9ba2, 19febef0, 19ff1298, 1a1fbfb0, 1a609747, 1a6154b5, 1a913158, 1a9758fa, 1aae7ebb,
    1acefacb, 1ad2d0c3, 1ae3af57, 1afade47, 1b40916b, 1c68bb5b, 1d006741, 1d16922c, 1d1dd7df, 1d4a3186, 1e49e23d,
    1e7de816, 1eb6a1f7, 1f2335e2, 1f81a7ca, 20679cc6, 20964bc3, 20bb5b3e, 2136dc83, 21df411c, 225eda6f, 2300d86a,
    231d2be8, 237d358c, 238ac9d1, 248ed707, 24ace715, 24e005ac, 252c6e3f, 254a4321, 255fb315, 257a248d, 258fb7e1,
    26141079, 26735825, 267665c4, 26835a74, 268dc6c3, 269c6277, 26c70249, 27328334, 27a68335, 27fd28c8, 282d13e1,
    28a4dae0, 28b6aa39, 28bf2c92, 28d4fe53, 29a0360b, 29d700cd, 29db3e3d, 29dfc268, 29e83a66, 2a75fa98, 2ab605aa,
    2acc5e3d, 2afca4ca, 2bea08f6, 2c5bddd1, 2ca51db6, 2cb9c207, 2dcd3f94, 2e382467, 2e6b2d46, 2e97329c, 2f1fefb4,
    2f6098e6, 2fdf1305, 2fe22bdd, 30264e58, 30522fa6, 30a4d856, 316fe715, 31d1d306, 32552a4c, 32fdedfc, 333ceee4,
    334bb316, 344be3b8, 34622cfc, 34dc988b, 34fa9b09, 35406f60, 3540abf9, 35e70011, 36151e96, 3669a323, 3710eabf,
    3773d0e1, 3798ef62, 380bb3a6, 3853c348, 38f730e4, 3915af0b, 3920d86a, 39364261, 393cb67f, 397af5dd, 39ea4b4a,
    3a2e6381, 3af7fbbe, 3aff3bdc, 3b087e95, 3b1d42d0, 3b3a3e70, 3b7c8951, 3bed5780, 3c346354, 3ce926c2, 3cf99850,
    3cfe858c, 3d1911d0, 3d684bbb, 3d9ce784, 3db1ea0b, 3e90d499, 3ec56a2f, 3f0036e5, 3f5d5f4e, 40520c69, 40b4017b,
    40e00464, 410db57b, 4134134a, 41582c14, 41eec4aa, 42d8974a, 42e64366, 43043ac7, 432139d7, 4332d9d3, 4345bf14,
    43c6e33a, 43cc4056, 43f96615, 4400a6d4, 44240383, 44c7bb4d, 44efe7f2, 45121c6e, 45416847, 45638b60, 458e5251,
    45aafe35, 45d79fa0, 46289b6d, 46461465, 464d711e, 46b0ab55, 46e34a66, 46f44c13, 470952d5, 47158d01, 47efa829,
    48e3dd7f, 4973f1df, 49d48818, 4a3dc618, 4a45540b, 4ac30a18, 4ae9b8b7, 4b3ba615, 4b8481fd, 4b97587f, 4bbbd3fd,
    4c68b848, 4d8e4c30, 4dd3518b, 4e16d2cb, 4e4766ea, 4ed5cfdb, 4f0aa21a, 4f5ce258, 4fa3e92e, 500c3f52, 5044a70a,
    505bd214, 506a524e, 506f9b63, 508c23fc, 50c044a5, 51593679, 51802ec7, 51d8927b, 520a4d24, 52192ced, 52352cdf,
    539b0ae6, 542a55b7, 542a6d4c, 544cdf55, 54a0a31a, 55c14045, 55fd0db9, 563bd361, 568477af, 56b9d411, 57356a93,
    5772340a, 5792483a, 58802621, 58dcd169, 5929032d, 59831754, 59d98d9d, 5a2e58ba, 5a71b5d1, 5bcbab0c, 5c00b485,
    5c2562bd, 5c70ab89, 5cb428f4, 5ce8d7da, 5d41f62a, 5d528425, 5d83f4af, 5d9712f1, 5e58b4b0, 5e947a3e, 5ea09390,
    5edb2b1a, 5ef97ee9, 5f356242, 5f973945, 600be9a0, 60c9834a, 617b2c14, 61873099, 61f7e070, 623f7b73, 6251d1f8,
    6273d4fc, 627ed6db, 62a5d4b4, 62ad1ac6, 62f9695e, 62ff891b, 6301efe3, 6399ceb8, 63a21aad, 63f6b13a, 64541f66,
    64fa105f, 653906e8, 653d22bd, 66484d5d, 66a13f16, 6730474b, 673dd11f, 68467bd3, 6879faf2, 68ad6602, 68e6b9c6,
    696e17b9, 698f29b0, 699831e5, 6aad26a2, 6ac4c081, 6ac6b2e9, 6b4048f4, 6b4e9e8a, 6c0bcb96, 6c5a4e98, 6c94613b,
    6cce3287, 6ce1a3b0, 6d029189, 6d64edd8, 6daf256a, 6e0f0016, 6e30275f, 6e452c16, 6e81f45f, 6ecfe888, 702e95a7,
    702f66bb, 70b116a0, 70dcc8fa, 71273fff, 71a38793, 71eb43d2, 71f71161, 72294fd3, 7288a1fe, 73a8b185, 74240a09,
    744d0f99, 749e3213, 74c4452b, 74da9adc, 74fac34c, 750b1530, 753e76fb, 763bf6d0, 76c9a3b3, 7750da6b, 7793c66d,
    7869c8fc, 790aed1f, 790f8018, 792b6f1b, 7986816d, 7999d75b, 79b27e52, 79d3d853, 79edaa0e, 7b18fee9, 7b4ce75c,
    7b6b9f1e, 7bbd7c35, 7bf5067e, 7c60cdb7, 7d3abfcb, 7d703d9b, 7d7c0274, 7e20224b, 7e4e5702, 7e90df63, 7e993712,
    7f0622d0, 7f39e1fa, 7f477713, 7f79fde5, 7fb835bc, 8003d428, 80102d33, 80182459, 8119ae68, 813bcbf2, 8156cf88,
    818b9b6b, 8193388b, 8230fc53, 823be721, 8255ccc4, 825ff880, 827657e5, 82fd2fa9, 8326c171, 834f93ef, 8364efd1,
    837ae25a, 83d04c0d, 83fbfa36, 84a73848, 84bdde6d, 84e73e60, 84ef522c, 8552f8f2, 856aaa03, 85ab9f2d, 85b08207,
    85f5a574, 86159c2c, 86e9c448, 88337f92, 885eefca, 88f15236, 88f51e98, 899dfe97, 89fbdaf5, 8a4b3475, 8a8ebaba,
    8ab3d3bb, 8ad9f829, 8ae00efe, 8b423ef1, 8b70857e, 8ba7b93a, 8be244e6, 8c81549d, 8c86c2c6, 8cb016cb, 8d45e76f,
    8d4c9036, 8d671401, 8da17098, 8dd486f8, 8de7fc50, 8dec2788, 8e00b260, 8e79f243, 8f116069, 8f2256e6, 8f4bc8ca,
    900554d7, 90cdb1a5, 91733448, 91be764e, 91bf7893, 923f100e, 924012d7, 93a912b9, 93b20a2d, 93d64455, 9419fd83,
    9439c142, 943a9b2f, 946a5fff, 95564f30, 958c6623, 959caac4, 95ab1289, 965decd5, 9667c640, 9682da93, 96cdd02b,
    97e411c8, 97f48786, 98879bd1, 988db832, 98bc1245, 98ed3536, 9912837e, 99889dd4, 99a13f8d, 99aecc2e, 99d5d88c,
    99e5f824, 9a5d6bd0, 9a8d610e, 9ad0108d, 9b3bcc0f, 9b4bab7c, 9b4f524f, 9bd3cdf6, 9bdb3af0, 9c36b3aa, 9c657fd8,
    9cc0390e, 9cd31e22, 9d684eda, 9d69550a, 9d6ff53a, 9dbd4232, 9e02d2d5, 9e1c5c70, 9ed0681d, 9eeddf39, 9ef17c79,
    9f35e696, 9f66295f, 9f94d2e1, 9ff049ed, a0451e51, a0553c18, a09dcfde, a0adc3ca, a0eef11e, a13c0aa5, a152b545,
    a18fd7c4, a22883c4, a2712b3c, a28d7c11, a2a695ec, a34ebe72, a37a82a0, a37af7a0, a3ad4e17, a3b22ffd, a3f0e666,
    a41385cc, a5119d24, a51fa241, a5e256a7, a632565e, a677881b, a67d7c3b, a6c3d7d9, a75e9ad5, a77bb636, a795aa39,
    a7c7be35, a8edba21, a91c0ae4, a98ba033, aa07f1e4, aa8afd01, aa909759, aadc0825, aaf15b54, aafed680, abdb3693,
    abf28ce2, ad094c6b, ad83ca63, ae050fd5, ae77cfc9, aeecd50e, aefb25e1, af5082ce, af9cb77b, afe64e4c, b0021aa6,
    b02c3de7, b0345f47, b06045cc, b0bf1d95, b0c0e99a, b1551469, b17fe6ae, b1a3ad81, b1e7b5ae, b215e2d4, b255a037,
    b29c10d0, b2cd0825, b325dc03, b32ce51a, b37afb51, b3df17cd, b428ea87, b4627561, b4a15fce, b4a34c82, b4c2883d,
    b50193cb, b5614e23, b5ec6ce8, b6290822, b69dae64, b6a5f0ab, b7455259, b74e028f, b766d570, b7a687c1, b7a7ad8e,
    b7a84b4a, b7b8ea8a, b7c29ed4, b7cf08ec, b7d370ad, b7e23fd8, b811b3af, b85ab435, b96dc76d, b97ce2ce, b982fdd0,
    ba907a76, bb083c99, bb2723ee, bb299daf, bb6256fd, bb93ed0e, bb95ee99, bbaf23fe, bc02db4b, bc7917d9, bc8f8243,
    bcc108ee, bd1bdb58, bdc875a7, bdec5e01, be10dbc9, bf654108, bfd6172f, bff741d2, c0b287d9, c0c78c33, c0e58238,
    c1570d4a, c1664748, c1df897a, c2200bb1, c2b1c3d6, c2d42312, c2e4471a, c33249f9, c33b2235, c3f1b783, c4256d16,
    c428cb3b, c44f1142, c4939ca1, c52441fe, c54afd1f, c58ef5e5, c5996e61, c5d59b42, c5ead665, c5f6154a, c616062e,
    c6807e2c, c6f08e4a, c7b4ad43, c82d7556, c83093b8, c841c726, c85a3625, ca1c9c72, ca1ffae4, caa0f2e2, cad894e6,
    cae1eeef, caebc86b, cb07d018, cb814337, cba12984, cbd6728a, cc35871c, cc77ae9e, cc7943ca, cc839eca, cd2042db,
    cd3178e0, cd5a1b73, cd641a6c, cdc42b27, cdf477fe, ce0fe7ea, cebc2fbe, cee13464, cefbe2ef, cf33474d, cf7b196d,
    cfacac34, d027e948, d0b97f2d, d0e14273, d0e71b89, d1565a1a, d164b4f7, d1d7d5b3, d208df82, d211f21f, d29555f0,
    d2e5eb2a, d2f4b9b0, d32cfc51, d35ef64e, d3a2f6f3, d47971ee, d4956184, d4ea318c, d511cba7, d51940ec, d567c609,
    d58c0517, d63343e7, d66aed2a, d6eb991b, d6eccbd3, d82c3936, d86a482a, d87defae, d8adec70, d8d23d55, da12be76,
    da14f9f2, da8cdc99, daac01da, dafd4321, db7b3d0a, dbbd99f5, dc2db575, dc56e5e3, dc663b01, dc8ccd3a, dd568210,
    dda3669a, de2bc10c, de6993be, df3b5452, df3d70cf, df3e4da8, df4cf667, dfb6dfbe, dfcbd99d, dfdbbdb7, e042e634,
    e051b120, e0885ab4, e0bec748, e0dcd56b, e0ea1f4b, e1778e82, e19915cd, e20ab1fb, e2b0c3ed, e2c519bc, e2c6ee61,
    e2ee00da, e33a7711, e3516564, e371224c, e386009f, e494f7a9, e49edf94, e4dbb273, e522ab58, e57ee294, e58d321d,
    e618dde0, e630bec8, e6e6ac91, e6fde1fa, e782945c, e7b3154c, e7f491e9, e8476d50, e88aeff2, e8a591a4, e8dcd17c,
    ea030920, ea739648, eaa31e63, ead6c818, eaf5b080, eb074325, eb747816, ec5a2465, ec605c4c, ec617f3c, ec8b640e,
    ecf629f6, ed82da55, ed8d9864, ed94895d, ee7e4bb9, ef5e470b, ef808cec, ef8857d3, f0417d96, f065e8c5, f0bf12df,
    f117e2ba, f11aa268, f18292d1, f1ee26da, f2254cc5, f228d949, f2a025e8, f2f3561c, f32e4912, f35ad935, f37fa2e1,
    f3e5b919, f3e95d5f, f408403f, f4091bc3, f43e32e2, f46fbe1d, f4b50c2b, f4bba730, f4d9a8c4, f4e2fb2e, f52aeb67,
    f6d2a123, f731a68c, f78fc200, f7ae5d8e, f7b1f199, f817812f, f847c7ea, f887db3b, f8e43358, f8f49433, f907f5be,
    f93aada1, f95edc04, f9bf36b8, f9c1a6b0, f9d942f5, f9e06a0d, fa53b5e2, fadb1bbc, fb837995, fbb42538, fbcdb27f,
    fbf963d6, fc6ae295, fc8ba788, fd0ada48, fd43ebaf, fd4f15dc, fd96e6e8, fddacd5c, fe7f400b, feac9bf1, feb35e5e,
    ffeae8db}';
  v_types text[] := '{ask, event, question, told, row_terms, finish_request}';
  v_statement text;
BEGIN
  FOR v_statement IN
    WITH functions AS (
      SELECT p.oid, p.oid::regprocedure AS signature FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
       WHERE n.nspname = 'dedup' AND left(encode(sha256(convert_to(
               format('%s(%s)', p.proname, replace(oidvectortypes(p.proargtypes), 'dedup.', '')), 'UTF8')), 'hex'), 8) = ANY (v_signatures)
         AND p.proowner = (SELECT c.relowner FROM pg_class c WHERE c.oid = 'dedup.home'::regclass)),
    types AS (
      SELECT t.oid, t.typarray FROM pg_type t WHERE t.typnamespace = 'dedup'::regnamespace AND t.typname = ANY (v_types))
    SELECT statement FROM (
      SELECT 1, 'DROP VIEW IF EXISTS dedup.desk'
      UNION ALL
      -- Running instances of 0.4.0 need some of these until the new functions have replaced their callers.
      SELECT 2, format('COMMENT ON ROUTINE %s IS %L', f.signature, 'Defined by dedup: 0.4.0 or earlier') FROM functions f
      UNION ALL
      SELECT DISTINCT 3, format('DROP ROUTINE %s', f.signature)
        FROM functions f JOIN pg_depend d ON (d.classid, d.objid, d.refclassid) = ('pg_proc'::regclass, f.oid, 'pg_type'::regclass)
        JOIN types t ON d.refobjid IN (t.oid, t.typarray)
      UNION ALL
      SELECT 4, format('DROP TYPE %s', t.oid::regtype) FROM types t) steps (step, statement)
     ORDER BY step
  LOOP
    BEGIN
      EXECUTE v_statement;
    EXCEPTION WHEN dependent_objects_still_exist THEN NULL;
    END;
  END LOOP;
END $$;
