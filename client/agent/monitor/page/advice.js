/* advice.js: the advice of `kho status` in Vietnamese, by its code. The English text is that of the
 * snapshot. */
"use strict";

const ADVICE = {
  start_or_replace: "Khởi động nút {node}. Nếu nút đã hỏng hẳn, hãy thay bằng một nút trống.",
  start_or_remove: "Khởi động nút {node}. Nút không còn giữ phân vùng nào nên cũng có thể gỡ nút.",
  start_authority: "Khởi động nút {node}. Đây là nút quản lý sơ đồ. Chỉ khi nút đã hỏng hẳn mới " +
    "làm theo mục 'The map authority is lost' trong sổ tay vận hành.",
  start_all: "Khởi động nút {node} và các nút mất liên lạc khác. Nếu một thư mục dữ liệu đã mất " +
    "hẳn, hãy tạo thư mục mới bằng 'kho-node init'.",
  restart_or_replace: "Nút {node} không phản hồi kịp. Hãy kiểm tra nút và mạng, hoặc khởi động " +
    "lại nút. Nếu nút đã hỏng hẳn, hãy thay bằng một nút trống.",
  restart_node: "Nút {node} không phản hồi kịp. Hãy kiểm tra nút và mạng, hoặc khởi động lại " +
    "nút. Chỉ khi nút đã hỏng hẳn mới làm theo mục 'A node is unreachable' trong sổ tay vận hành.",
  start_local: "Khởi động nút {node} của cụm cục bộ.",
  create_cluster: "Các nút đang chạy nhưng chưa thuộc cụm nào. Kiểm tra địa chỉ. Nếu cụm còn mới " +
    "hoặc đã mất, hãy chạy 'kho cluster init' rồi khôi phục bản sao lưu, nếu có.",
  other_cluster: "Các nút ở những địa chỉ này thuộc một cụm khác. Nếu cụm đã được tạo lại, hãy " +
    "khởi động lại hoặc nạp lại trình giám sát để chuyển sang cụm mới.",
  repair_node: "Sửa chữa nút {node}. Nếu lệnh kết thúc với mã 5, hãy đọc mục 'kho repair exits " +
    "with code 5' trong sổ tay vận hành trước khi chạy 'kho cluster accept-loss'.",
  repair_map: "Chạy sửa chữa để gửi sơ đồ cụm hiện hành tới nút {node}.",
  set_address: "Nếu máy này kết nối tới nút {node} qua NAT, cổng chuyển tiếp hoặc đường hầm, " +
    "đừng thay đổi gì vì mọi máy khách khác sẽ mất kết nối; hãy chạy kho trong mạng của các nút. " +
    "Chỉ ghi địa chỉ mới vào sơ đồ khi nút đã thật sự đổi địa chỉ.",
  readmit: "Nếu nút {node} đã được khởi tạo lại, hãy nhận lại nút rồi chạy 'kho repair'.",
  repair_rollback: "Nếu thư mục dữ liệu hiện hành của nút {node} vẫn còn, hãy chạy nút trên thư mục " +
    "đó. Nếu không, lệnh sửa chữa sẽ cho biết nên khởi tạo lại nút hay cứu dữ liệu của nút.",
  advance_witness: "Nếu không có lần sửa chữa dài nào đang chạy, hãy kiểm tra xem tiến trình sửa " +
    "chữa có liên lạc được với nơi giữ quyền đổi bản đồ cụm không, và mọi nút có ghi được không.",
  force_authority: "Nút {node} từng giữ quyền đổi bản đồ cụm. Chỉ khi các thư mục dữ liệu cũ đã " +
    "mất hẳn, hãy giao quyền cho nút khác rồi chạy lại 'kho status'.",
  accept_loss: "Quá nhiều bản sao bị hỏng nên một số lần ghi có thể đã mất. Để chép các bản ghi " +
    "còn lại sang mọi bản sao, hãy chấp nhận mất mát. Lệnh sẽ sửa những gì sửa được, liệt kê phần " +
    "còn lại rồi hỏi xác nhận.",
  check_etcd: "Kiểm tra etcd trên máy đó. Nếu thiếu đa số thành viên, không ai thu hồi được chứng " +
    "chỉ hay thay đổi được cụm.",
  check_node: "Kiểm tra địa chỉ và nhật ký của nút {node}.",
  check_nodes: "Kiểm tra các nút có đang chạy và máy này có kết nối được tới chúng không.",
  read_logs: "Xem nhật ký của các nút, kiểm tra ổ đĩa và mạng.",
  explain_rebalance: "Tìm nguyên nhân khiến việc tái cân bằng bị chặn.",
  finish_rebalance: "Nếu không có lệnh nào đang chạy tái cân bằng, hãy chạy tiếp cho xong.",
  finish_rebalance_etcd: "Nếu không có lệnh nào đang chạy tái cân bằng, hãy chạy tiếp cho xong " +
    "(cần các tùy chọn etcd).",
  await_rebalance: "Chờ tái cân bằng hoàn tất.",
  repair_differences: "Nếu chênh lệch không phải do dữ liệu đang được ghi, hãy chạy sửa chữa.",
  add_zone: "Thêm nút ở một vùng khác, hoặc sửa lại vùng của một nút.",
  spread_replicas: "Phân bố lại bản sao ra các vùng.",
  spread_machines: "Phân bố lại bản sao ra các máy.",
  add_machine: "Thêm nút trên một máy khác. Nếu các máy được nhân bản từ cùng một ảnh đĩa, hãy " +
    "đặt tùy chọn 'machine' cho các nút.",
  grow_zone: "Thêm nút vào vùng của nút {node}.",
  finish_upgrade: "Nâng cấp nốt các nút còn lại, lần lượt từng nút.",
  upgrade_node: "Nâng cấp nút {node}.",
  check_scrub: "Kiểm tra tùy chọn --scrub-days và tải ổ đĩa của nút {node}. Nếu chủ ý rà soát " +
    "chậm như vậy, hãy chạy 'kho waiver add job/scrub'.",
  check_purge: "Kiểm tra rằng việc sửa chữa thành công, và không nút nào đặt --scrub-days 0 hoặc " +
    "--compact-rate 0.",
  raise_repair_rate: "Tăng --max-rate của dịch vụ sửa chữa.",
  check_certificate: "Các nút từ chối máy khách này. Kiểm tra chứng thư số trong tùy chọn --certs.",
  check_node_certificate: "Kiểm tra các tệp chứng thư số và nhật ký của nút {node}.",
  check_ca: "Máy khách này không tin cậy CA của các nút. Kiểm tra rằng --certs trỏ tới chứng thư" +
    " số của cụm này và ca.pem đã được cập nhật.",
  check_node_certificates: "Kiểm tra rằng mỗi nút chạy với --certs và có chứng thư số hợp lệ " +
    "mang tên của nút đó.",
  sign_unsigned: "Sơ đồ cụm không có chữ ký hợp lệ. Nếu CA của người ký đã bị gỡ khi đổi CA, hãy" +
    " ký lại. Nếu không, sơ đồ có thể bị giả mạo nên hãy kiểm tra các nút trước.",
  renew_certificate: "Gia hạn rồi cài đặt chứng thư số. Không cần khởi động lại. Nếu CA cũng hết" +
    " hạn cùng lúc, hãy đổi CA trước.",
  sign_map: "Ký lại sơ đồ cụm bằng chứng thư số quản trị có hạn dài hơn.",
  extend_grant: "Nếu dịch vụ vẫn cần quyền này, hãy cấp lại với thời hạn dài hơn.",
  raise_quota: "Tăng hạn mức hoặc xóa bớt bản ghi.",
  raise_files: "Tăng LimitNOFILE rồi khởi động lại nút {node}.",
  shrink_map: "Gỡ các quyền và bộ dữ liệu không còn dùng, rồi dọn thùng rác.",
  check_collector: "Kiểm tra rằng 'kho-agent audit' đang chạy cho từng kiểm toán viên đã đăng ký.",
  add_auditor: "Chạy 'kho-agent audit' bằng chứng thư số của kiểm toán viên, rồi đăng ký kiểm " +
    "toán viên đó.",
  repeat_hold: "Nếu việc sao chép đã dừng, hãy chạy lại lệnh đã tạo bản lưu giữ này.",
  check_erasure: "Kiểm tra dung lượng đĩa trống, tùy chọn --compact-rate và nhật ký của nút " +
    "{node}.",
  destroy_directory: "Tiêu hủy hoặc xóa sạch ổ đĩa cũ, rồi xác nhận việc đó.",
  keep_old_key: "Giữ khóa chủ cũ trên nút {node} cho đến khi không còn tệp nào cần đến.",
  allow_probe: "Chạy 'kho status' một lần với quyền quản trị để tạo kho.health.",
  disk_stalled: "Kiểm tra ổ đĩa và nhật ký kernel của nút {node}.",
  files_lost: "Chờ nút {node} lưu các bản ghi sang tệp mới. Nếu không xong, hãy đưa các tệp về " +
    "chỗ cũ hoặc thay nút.",
  read_only: "Kiểm tra ổ đĩa của nút {node}, rồi khởi động lại hoặc thay nút.",
  audit_full: "Kiểm tra ổ đĩa của nút {node}, chạy 'kho-agent audit' cho từng kiểm toán viên đã " +
    "đăng ký, hoặc tăng --audit-max.",
  disk_full: "Mở rộng ổ đĩa của nút {node}, xóa các tệp không thuộc kho, hoặc dọn thùng rác của " +
    "kho.",
  memory_full: "Tăng --memory rồi khởi động lại nút {node}.",
  disk_low: "Mở rộng ổ đĩa của nút {node}, xóa các tệp không thuộc kho, hoặc dọn thùng rác của " +
    "kho.",
  writes_stalled: "Xem nhật ký của nút {node}, kiểm tra giới hạn số tệp và bộ nhớ.",
  connections_full: "Tăng --connections rồi khởi động lại nút {node}.",
  clock_behind: "Đồng bộ đồng hồ của nút {node}.",
  clock_ahead: "Đồng bộ đồng hồ của nút {node}.",
  check_client: "Nguyên nhân nằm ở máy này nên các nút có thể vẫn hoạt động. Kiểm tra định " +
    "tuyến, địa chỉ và giới hạn số tệp mở của máy.",
  grant_list: "Cấp quyền list bộ dữ liệu cho dịch vụ sao lưu. Nếu không cần sao lưu, hãy chạy " +
    "'kho waiver add {key}'.",
  grant_report: "Dịch vụ của tác vụ không có quyền báo cáo. Hãy cấp quyền ghi kho.health. Nếu " +
    "tác vụ đã ngừng hẳn, hãy chạy 'kho waiver add {key}'.",
  check_directory: "Gắn ổ đĩa hoặc khôi phục các tệp của thư mục. Để chấp nhận hiện trạng, chạy " +
    "'kho waiver add {key}'.",
  verify_archive: "Đề nghị kiểm toán viên xác minh kho lưu trữ và giữ lại làm bằng chứng. Khi đã" +
    " rõ nguyên nhân, hãy chạy 'kho waiver add {key}'.",
  start_collector: "Đề nghị kiểm toán viên chạy 'kho-agent audit'. Nếu không, nhật ký của các " +
    "nút sẽ đầy, và khi đó việc gỡ kiểm toán viên chỉ giải phóng chỗ sau 30 ngày.",
  advance_receipts: "Đề nghị cán bộ có quyền erase cập nhật các biên nhận. Nếu nhật ký của tác vụ " +
    "báo bị từ chối truy cập, hãy cấp quyền cho nó với mục đích 'receipts'.",
  reopen_collection: "Hoàn tất khôi phục, thực hiện lại các yêu cầu xóa hợp lệ, rồi xác nhận.",
  check_job: "Trên máy của tác vụ, kiểm tra tác vụ có chạy không, phạm vi và nhật ký của nó. Nếu" +
    " không cần biện pháp bảo vệ này, hãy chạy 'kho waiver add {key}'.",
  collect_removed: "Tăng --audit-max trên các nút. Hoặc đăng ký lại kiểm toán viên đó, chạy 'kho" +
    " audit collect' bằng chứng thư số mang tên đó, rồi gỡ đăng ký.",
  repeat_restore: "Nếu việc khôi phục đã dừng, hãy chạy lại lệnh. Để hủy, hãy xóa các bộ dữ liệu" +
    " đang nạp dở.",
  fence_site: "Hãy cô lập trung tâm này vì dữ liệu ghi vào đây sẽ bị bỏ khi chuyển về. Nếu chỉ " +
    "diễn tập, hãy xóa các bản sao đã tiếp quản rồi chạy lại mirror, hoặc 'kho mirror forget'.",
  fail_back: "Dùng trung tâm kia, hoặc làm theo mục 'Failing back' trong sổ tay vận hành. Nếu " +
    "chưa có trung tâm nào tiếp quản, hãy chạy 'kho cluster unfence'.",
  run_expiry: "Xóa ngay các bản ghi hết hạn, hoặc xem vì sao thất bại. Dịch vụ thử lại mỗi giờ.",
  run_sweep: "Chạy dọn dẹp ngay để xem đối tượng và nguyên nhân.",
};
